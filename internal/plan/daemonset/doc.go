// Package daemonset decides where a DaemonSet's pods run, and when a host starts, stops or replaces a pod. It encodes the status that each
// host sends to the others, and derives the DaemonSet's status and the Pods of other hosts from these statuses. It is pure: no clock,
// randomness, I/O or goroutines (a test walks the syntax tree). Time is an argument, and a decision is data with a reason.
//
// docs/design/rollouts.md explains the rule of rolling updates: its clauses, their proof, and the tests of each. The main files are:
//
//	Subject                       Files
//	One call of Plan              plan, situation, rollout, prepare, nextrevision, status, wakeup, memory
//	Placement                     place, placewaves, evict, tolerations
//	The rule of turns             turn, exclusion, stage, common, known, unresponsive
//	What withholds a turn         wavegate, soak, window, halt, budget
//	The attempt and its phases    phase, attempt, available, deadline, watch, cutoff
//	The verdict about a new pod   trial, judge, verdict, outage, peersummary
//	Checking the verdict          health, trouble, routine, bothfail
//	History and rollback          revision, failure, uncreatable, rollback, mayreturn
//	Pods                          pod, blueprint, origin, images
//	Statuses                      codec, codes, class, sum, blocked, waits
//	Explanations                  why, explain, waveprogress
package daemonset
