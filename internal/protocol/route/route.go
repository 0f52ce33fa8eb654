// Package route has the paths that picket adds to the Kubernetes API, for the agent and its clients. The table ownRoutes in package api
// serves them, and docs/reference/routes.md describes them.
package route

import (
	"slices"
	"strings"
)

// APIVersion is the apiVersion of the responses that have one. They are not stored objects, so discovery does not list it.
const APIVersion = "picket.io/v1"

// Paths without placeholders.
const (
	Backup       = "/picket.io/v1/backup"
	Fleet        = "/apis/picket.io/v1/fleet"
	FleetLevel   = "/apis/picket.io/v1/fleetlevel"
	History      = "/picket.io/v1/history"
	Images       = "/picket.io/v1/images"
	ImagesPull   = "/picket.io/v1/images/pull"
	ImagesReady  = "/picket.io/v1/images/ready"
	ImagesRemove = "/picket.io/v1/images/remove"
	Join         = "/picket.io/v1/join"
	JoinInfo     = "/picket.io/v1/join-info"
	Leave        = "/picket.io/v1/leave"
	Membership   = "/picket.io/v1/membership"
	Prune        = "/picket.io/v1/prune"
	Raise        = "/picket.io/v1/raise"
	Recover      = "/picket.io/v1/recover"
	Reset        = "/picket.io/v1/reset"
	Return       = "/picket.io/v1/return"
	Revocations  = "/picket.io/v1/revocations"
	Snapshots    = "/picket.io/v1/snapshots"
)

// Paths with placeholders. The target of a write belongs in its path, because the audit log records the path.
const (
	Admit            Pattern = "/picket.io/v1/admit/{node}"
	Comparison       Pattern = "/picket.io/v1/nodes/{node}/comparison/{namespace}/{name}"
	Daemon           Pattern = "/picket.io/v1/nodes/{node}/daemons/{namespace}/{name}"
	DaemonAction     Pattern = "/picket.io/v1/nodes/{node}/daemons/{namespace}/{name}/{action}"
	DaemonExitLogs   Pattern = "/picket.io/v1/nodes/{node}/exit-logs/{namespace}/{name}"
	DaemonSetChanges Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/changes"
	DaemonSetCheck   Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/check"
	DaemonSetPromote Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/promote"
	DaemonSetPushed  Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/pushed"
	DaemonSetStart   Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/start"
	DaemonSetStop    Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/stop"
	DaemonSetWhy     Pattern = "/apis/picket.io/v1/namespaces/{namespace}/daemonsets/{name}/why"
	FailureLog       Pattern = "/picket.io/v1/nodes/{node}/failure-log/{namespace}/{name}/{revision}"
	JobPromote       Pattern = "/apis/picket.io/v1/namespaces/{namespace}/jobs/{name}/promote"
	JobWhy           Pattern = "/apis/picket.io/v1/namespaces/{namespace}/jobs/{name}/why"
	NodePart         Pattern = "/picket.io/v1/nodes/{node}/{part}"
	Profile          Pattern = "/debug/pprof/{profile...}"
	RevokeSerial     Pattern = "/picket.io/v1/revocations/serial/{hex...}"
	RevokeUser       Pattern = "/picket.io/v1/revocations/user/{name...}"
	Snapshot         Pattern = "/picket.io/v1/snapshots/{name}"
)

// Pattern is a path in which {name} stands for one segment that is not empty, and a final {name...} for any remainder. Unlike
// http.ServeMux, it neither cleans paths nor redirects.
type Pattern string

// Path replaces the placeholders, in order. It needs one value for each, and does not escape them.
func (p Pattern) Path(values ...string) string {
	segments := strings.Split(string(p), "/")
	for i, segment := range segments {
		if strings.HasPrefix(segment, "{") {
			segments[i], values = values[0], values[1:]
		}
	}
	return strings.Join(segments, "/")
}

// Wildcard returns the pattern with * for each placeholder.
func (p Pattern) Wildcard() string {
	return p.Path(slices.Repeat([]string{"*"}, strings.Count(string(p), "{"))...)
}

// Match reports whether a path matches, and returns the values of the placeholders by name.
func (p Pattern) Match(path string) (values map[string]string, ok bool) {
	want := strings.Split(string(p), "/")
	got := strings.SplitN(path, "/", len(want))
	if len(got) < len(want) {
		return nil, false
	}
	values = map[string]string{}
	for i, segment := range want {
		switch {
		case strings.HasSuffix(segment, "...}"), strings.HasPrefix(segment, "{") && got[i] != "" && !strings.Contains(got[i], "/"):
			values[strings.Trim(segment, "{.}")] = got[i]
		case segment != got[i]:
			return nil, false
		}
	}
	return values, true
}

// CauseLeft is in the details of an error of Leave if the host has left the fleet anyway.
const CauseLeft = "Left"

// CauseHostFailed is in the details of the response of DaemonSetStop and DaemonSetStart, once for each host on which the action has
// failed. The field of the cause is the host.
const CauseHostFailed = "HostFailed"
