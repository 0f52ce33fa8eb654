// Package dashboard serves a web UI for the fleet: a live overview, pages for hosts, daemon sets and pods, and actions on them.
//
// All data comes from the API that kubectl uses, with the permissions of the user. The pages are static files, embedded from web/.
//
//	Server       serves the files and the endpoints below /data/; a Session authenticates the user
//	watcher      lists and watches the Nodes and DaemonSets while a browser is connected, and builds snapshots
//	snapshot     has one letter for each host and pod, and the health report from report.Build (summary.go, titles.go, notes.go)
//	broadcaster  sends each browser one full snapshot, then the differences
//	user         serves the pages about single objects (details.go, revisions.go), and actions with their confirmations (actions.go)
package dashboard
