// Package cluster replicates objects, statuses and the list of hosts between the hosts of a fleet. It knows nothing of Kubernetes:
// an object has a key, a version and a body, and keys and bodies are bytes.
//
// Four types hold and move the data:
//
//   - Store (store.go) holds the objects, in memory (store_index.go) and on disk (store_db.go). One writer at a time calls PutAll: every write
//     gets the next generation of its key, is signed (store_signing.go) and is on disk when PutAll returns. MergeAll adds other hosts'
//     objects (store_merge.go): the higher Version wins. TakeNews returns what merges changed, and which writes were lost. Traced objects know
//     their ancestors (store_ancestry.go), so that the agent can merge a lost write into the winner (store_replaced.go). Doors replace old
//     tombstones with a compact list (store_deletions.go, store_compact.go).
//   - Statuses (status_set.go) holds what hosts report of themselves: small, signed, in memory only. The higher sequence wins. A large
//     fleet has 100,000, which sets their form in memory (status_memory.go) and how they are checked after a start (status_joint.go).
//   - Roster (roster.go) holds the state of every host that ever was in the fleet. Hosts sign Notices (roster_notice.go); the roster keeps the
//     highest one of each source: the host itself, and doors. An outdated certificate cannot change a notice signed with a newer one.
//     Only ephemeral hosts are forgotten, when their certificates have expired (roster_ephemeral.go).
//     All code that serves or calls other hosts checks their certificates with Roster.Refused.
//   - Membership (member.go) finds the other hosts (member_join.go, and member_join_fast.go after the start) and detects failed ones, with memberlist, and
//     replicates the roster. Replication (replication.go) replicates objects and statuses over Peers, which are mutual TLS connections bound
//     to the node's name.
//
// The content of a private object (store_private.go) goes only to the hosts that need it. They ask doors for it (replication_contents.go).
//
// Tell pushes a change to a few neighbours (replication_push.go, package overlay), which merge and forward it. Changes that were
// lost in transit are found by comparing hash trees (replication_compare.go, package merkle): regularly with a neighbour, and with hosts whose
// gossip shows other digests (replication_schedule.go decides when). Gossip carries digests only. A host that has just started fetches its
// backlog from one other host. CatchUp (replication_catchup.go) decides whether a host has caught up.
//
// A notice has six ways to another host:
//
//   - memberlist's gossip (member_gossip.go) is the usual way, and the only one that needs no connection.
//   - After a push/pull that shows another digest, a host requests the notices that it lacks (roster_pushpull.go). That repairs lost
//     gossip, and is the only repair that all releases have. A host starts one early if it has missed a join (member_join_missed.go).
//   - In a fleet of up to about 300 hosts, the push/pull itself has the IDs of the notices. That saves the request's connection when many
//     hosts start together.
//   - A starting host fetches the roster over TLS (CatchUp.fetchRoster), because it must know who was deleted before it answers anybody.
//   - Changes other than joins are pushed to the neighbours (roster_push.go), because gossip can miss a host, and is full for minutes
//     after the start of a large fleet.
//   - A deletion is sent to each host directly (replication_confirm.go), because its author needs to know where it is in effect.
//
// The names of the files begin with their subject: store, status, roster, member, replication or health. Files named hollow are the light
// peers of `make scale`.
//
// Every host checks all paths to the next one on a ring (health_links.go), and records failed joins (health_join.go) and objects that it
// fails to get (health_objects.go). Replication.Health describes the failures that last.
//
// The work per host is bounded. Pauses that grow with the fleet batch its messages (replication_pace.go), and only the connections to neighbours stay open
// (replication_peers_pools.go). Under overload, timeouts get longer and repair work gets rarer, until the overload has ended (member_overload.go).
//
// One update costs the same in a fleet of any size (TestShareOfAFleet). State derived from the roster is updated only for the hosts that
// have changed (Roster.watch).
//
// The agent calls, in this order:
//
//	OpenDB, OpenRoster, OpenStore, SealWith, KeepPrivate, Trace, Decrypt, OpenStatuses    the file must stay open longer than the rest
//	Sweep                                  of Store.Deletions
//	StartMembership, NewPeers, StartReplication
//	Joined                                 closed when another host has answered; never in a fleet of one
//	CatchUp                                whether this host has the fleet's data (replication_catchup.go)
//	Changes, then Snapshot                 for one reader
//	News, then TakeNews                    of the Store and of the Statuses; for one reader
//	Tell, TellStatus                       with the results of PutAll and Say
//	ServeHTTP                              of the Replication, for PeerPath of the API's listener
//	Heard, Ping                            signs of life besides gossip
//	SetJoin, ReloadKeys                    when the configuration or its files have changed
//	BumpRosterEntry, Delete, Admit         saved when they return; but see store_unsaved.go
//	ConfirmObject, ConfirmDeletion         ask other hosts whether a revocation or a deletion is in effect there
//	Leave, Close                           first the Replication's, then the Membership's, then the file's
//
// Anyone with the gossip key can send any message to memberlist, so its messages are not trusted. A host in the roster has signed its
// addresses, and alive messages with others are refused (member_alive.go). A host that memberlist considers dead is pinged before it counts
// as failed (member_failure.go), and often in the minute after that, so that it is soon back (member_join_fast.go). Package gossip refuses traffic
// that would crash memberlist, and few hosts that are not in the roster are accepted. Three attacks remain. An attacker who answers pings in a host's
// place, which needs its address or the pings' numbers, makes a failed host look alive. A host with an empty disk trusts every name
// until it has the roster; then the host whose name was taken counts as failed while the impostor answers. And an agent that has just
// started can be made to believe that it has moved, so that it answers no pings for a while (member_move.go). No attack allows a status,
// an object or a connection.
//
// With the gossip key an attacker can also fake overload or a mass join. That delays verdicts and changes of neighbours for a bounded time.
//
// Any goroutine may call anything. Locks are taken in this order: announcer.mu, Statuses.writing, stateFile.writing, Roster.writing,
// memberlist's, noticePusher.mu, pusher.mu, scheduler.mu, contentFetcher.mu, those of Membership's parts (one at a time), Statuses.mu, statusTable.mu,
// objectIndex.mu, Roster.mu; overloadTracker.mu and connectionPools.mu come last. No lock is held while another package is called, but
// memberlist calls with its own lock held. Its callbacks (see delegate) never block, write or call back; one loop does the work.
// Counter returns numbers that must survive a restart, such as incarnations and sequences.
//
// On disk the objects are records (store_object.go) in a bucket of the agent's bbolt file. A census (store_db.go) and replaced versions have buckets
// of their own. bbolt survives crashes, but trusts its file. Damage must neither stop the agent nor silently lose objects:
//
//   - a damaged record is found by its checksum: Store.Damaged lists it, and the next write of its key gets a higher generation;
//   - missing or old records are found by the census, damaged pages by reading all of them before bbolt opens the file (package
//     boltfile): OpenDB archives the file and starts with an empty one;
//   - with a damaged meta page, bbolt falls back to the state before the last transaction: OpenDB keeps a copy and reports it.
//
// Damage inside values of other packages in the same file is not noticed, nor is a whole file that was replaced by an older one: the
// agent compares it with its last snapshot.
package cluster
