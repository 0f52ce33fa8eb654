// Package agent connects the other packages. One loop owns the host's state: it takes writes (from the API and from manifest files), asks the planner
// (package daemonset) what to do, saves the decision, gives it to one worker per pod (package pod), and publishes the result in the
// API's cache. Everything else reads that cache.
//
// The package has more than 30 files because the loop is one type, with a file for each subject: only one goroutine may touch its state.
// What needs no loop has a package in internal/: what the machine has (hostinfo), the Node objects (nodes), this host's pods (pods) and
// those of others (others), images from other hosts (imageshare), what is kept on disk (state), how objects are stored (objects), reports of
// lost writes (overwritten), events and metrics.
//
// docs/design/glossary.md explains the terms that are picket's own; CONTRIBUTING.md says where to change what. Three paths lead through
// most of the code.
//
// A manifest, until its container runs:
//
//	files.Apply or backend.Write   call loop.writeFile or loop.routeWrite in the loop
//	loop.commit                    Store.PutAll signs the object and saves it; loop.show publishes it
//	loop.runRound                     daemonset.Plan decides; the loop saves what the planner must remember, then acts
//	loop.createPod                 Set.Create saves the pod's record and starts its pod.Worker
//	pod.Worker                     pulls the images, then creates and starts the containers through package runtime
//
// The worker reports the pod's status, and that wakes the loop.
//
// A write, until every host has it:
//
//	loop.commit                    gives the saved object to Replication.Tell
//	Replication.push               sends it to a few neighbours over mutual TLS
//	Replication.ServeHTTP          on a neighbour: Seal.check verifies who signed it, Store.MergeAll keeps the higher version
//	Replication.spread             passes on to the next neighbours what was new here
//	loop.objectsChanged            publishes the object; the next round plans with it
//
// A host that missed a push learns of it from a digest in gossip, or when it next compares its objects with another host's
// (Replication.compare). It fetches what it lacks.
//
// SIGTERM, until the pods have ended. It ends them only when the machine shuts down:
//
//	supervisor.whole               in cmd/picketd: asks systemd whether the machine shuts down. If not, Set.Abandon ends the
//	                               workers, and the containers run on
//	Agent.ShutDown                 loop.beginShutdown tells the other hosts; from now on the loop starts nothing
//	Set.EndAll                     saves in every pod's record that it is to stop; critical pods follow when the others have ended
//	pod.Worker.Stop                runs preStop hooks and sends the stop signal, and SIGKILL when the grace period is over
//	loop.run                       returns when all pods have ended or their time is over; then picketd exits
package agent
