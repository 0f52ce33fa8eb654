// Package agent connects the other packages. One loop owns the host's state: it accepts writes from the API and from manifest files, runs
// the planner (package daemonset), saves the decision, passes it to one worker per pod (package pod), and publishes the result in the API's
// cache. Everything else reads that cache.
//
// This package has the configuration, the composition of the managers, and the loop. The loop only waits for events, orders a round and
// routes changes. Each subject has a Manager that runs on the loop's goroutine.
// A folder of internal/ imports only the folders above it in this list:
//
//	cache     the objects that the API serves, and the writes that change them
//	model     what an agent knows: objects, Nodes, pods, events and the state file
//	level12   what keeps this release in agreement with 1.4.0
//	configs   the contents of ConfigMaps and Secrets as a part of revisions
//	metrics   what Prometheus scrapes
//	podapi    tokens of pods, and their way to the API
//	fleet     the connection to the other hosts
//	core      what all managers share, and the way into the loop
//	host      this host: its workloads' specs, pods, stops, exits, Secrets, conditions and reboots
//	progress  what other hosts report about each workload
//	network   pod ranges, and the addresses and endpoints of Services
//	store     writes and their history, conflicts, backups, recovery, compaction, signatures, the fleet level and Leases
//	images    digests of tags, and images from other hosts
//	trust     joining, certificates, revocations and the audit log
//	workload  planning of DaemonSets and Jobs, execution of the plans, and the comparison of new pods with old pods
//	filesync  the manifests directory, and pruning
//
// The tests that run whole agents are in the folder of their subject, and those of the loop are here. Their harness is internal/agenttest.
//
// Work that may block runs outside the loop, as a periodicTask of Agent, Housekeeper or certManager.
//
// docs/design/glossary.md explains the terms that are picket's own; CONTRIBUTING.md says where to change what. These paths lead through
// most of the code.
//
// A manifest, until its container runs:
//
//	Backend.Write                  calls Loop.RouteWrite in the loop; filesync.Consumer.Apply does the same for a file
//	core.Env.Commit                Store.PutAll signs the object and saves it; Loop.Apply publishes it
//	rollout.Manager.RunDue         daemonset.Plan decides; the planner's memory is saved before any action
//	localpods.Manager.CreatePod    pods.Set.Create saves the pod's record and starts its pod.Worker
//	pod.Worker                     pulls the images, then creates and starts the containers through package runtime
//
// The worker reports the pod's status, and that wakes the loop.
//
// A Job takes the same path with other managers. Its Entry has an internal DaemonSet named job:NAME, so pods, statuses, waves and Secrets
// need no code of their own:
//
//	jobs.Manager.RunDue            job.Plan decides; the host's record is on disk before the pod is created
//	pod.Worker                     removes a container's permit before it starts the container, so that it never starts twice
//	pods.Set.Retire                removes the finished pod's containers, network and volumes; its logs stay until the Job is deleted
//	run.conclude                   in package jobs, on a door: stores the finish, and deletes the Job after its TTL
//
// A write, until every host has it:
//
//	core.Env.Commit                gives the saved object to Replication.Tell
//	pusher.publish                 in package cluster: sends it to a few neighbours over mutual TLS
//	Replication.ServeHTTP          on a neighbour: Seal.verifyObject verifies who signed it, Store.MergeAll keeps the higher version
//	pusher.publish                 forwards new objects to the next neighbours
//	Loop.Refresh                   publishes the object; the next round plans with it
//
// A host that missed a push learns of it from a digest in gossip, or when it next compares its objects with another host's
// (Replication.compareWith). It then fetches the missing objects.
//
// SIGTERM, until the pods have stopped. It stops them only when the machine shuts down:
//
//	supervisor.agentContext        in cmd/picketd: asks systemd whether the machine shuts down. If not, Set.Abandon stops the
//	                               workers, and the containers keep running
//	Agent.ShutDown                 reports the shutdown to the other hosts; from now on the loop starts nothing
//	pods.Set.StopForShutdown       marks every pod's record as stopping; critical pods follow when the other pods have exited
//	pod.Worker.Stop                runs preStop hooks and sends the stop signal, and SIGKILL when the grace period is over
//	Loop.Run                       returns when all pods have exited or their time is over; then picketd exits
//
// Other causes that stop several pods, such as a taint or picket leave, keep that order through pods.Set.StopInOrder.
package agent
