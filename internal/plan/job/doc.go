// Package job plans Jobs, which run once on every host, and may reboot it. It is pure: it uses no clock, disk or network.
//
// Every host calls Plan with what it knows, and executes the Decision. Turns follow the rule of rolling updates
// (daemonset.Turn), and hosts exchange the statuses of package daemonset. Summarize turns these statuses into a Report
// for users. docs/design/jobs.md has the rules, and why they are safe.
package job
