// Package report builds the health report of a fleet: its problems, the affected hosts, and a command for each problem. `picket status`
// and the dashboard each fetch an Input and call Build, so a new kind of problem is added only here.
package report

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
)

// Input is the state of a fleet, as the API reports it. Callers may omit the parts that they do not show.
type Input struct {
	Fleet        string // its name
	Host         string // the host that has responded
	Nodes        []corev1.Node
	DaemonSets   []DaemonSet
	Jobs         []batchv1.Job
	Level        *fleetlevel.Status
	ImagesAtRisk []whyinfo.FleetImage
	Prune        *prune.Result // of a dry run
}

// DaemonSet is a daemon set with the state of its hosts.
type DaemonSet struct {
	*appsv1.DaemonSet
	// Why is worth requesting only if the daemon set is unsettled, has no hosts, DependsOnLabels or HasMisscheduled. If it is nil, the
	// daemon set is judged by its conditions.
	Why *whyinfo.Why
	// ValidOverrides saves Build the call of ValidateOverrides, if the caller knows that it succeeds.
	ValidOverrides bool
}

// Build decides what is wrong with a fleet. It does no I/O and does not modify the input. The problems of hosts come first, then those of
// each daemon set and each Job in the order of the input.
func Build(in Input) *Status {
	s := &Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "FleetStatus"},
		OK:       true, DaemonSets: []DaemonSetLine{}, Problems: []Problem{}, Formats: in.Level, Fleet: in.Fleet,
	}
	s.addRebooting(in.Nodes)
	s.addHold(in.Level)
	s.addHosts(in.Nodes)
	s.addLostDoors(in.Nodes, in.Host)
	s.addKeys(in.Nodes)
	s.addRangeOverlaps(in.Nodes)
	s.addDoors(in.Nodes, in.Host)
	s.addPrunable(in.Prune)
	if isHeld(in.Level) {
		return s // upgraded hosts report no pods, so all advice about workloads would be wrong
	}

	s.addStops(in)
	s.healthyHosts = hostsWithout(s.Problems, in.Nodes)
	s.addProtection(in)
	s.addImages(in.ImagesAtRisk, in.DaemonSets, in.Nodes)
	for _, ds := range in.DaemonSets {
		first := len(s.Problems)
		s.addDaemonSet(ds.DaemonSet, ds.Why)
		markConsequences(ds.DaemonSet, ds.Why, s.Problems[first:])
		foldDetails(s.Problems[first:])
		s.addInvalidOverrides(ds)
		s.addUnusedCNI(ds.DaemonSet, in.Nodes)
		s.addChangedLabels(ds)
		s.addMisscheduled(ds)
	}
	s.omitNotesAboutStops()
	for i := range in.Jobs {
		s.addJob(&in.Jobs[i])
	}
	return s
}

// hostsWithout returns the hosts that no problem names.
func hostsWithout(problems []Problem, nodes []corev1.Node) sets.Set[string] {
	hosts := sets.New[string]()
	for i := range nodes {
		hosts.Insert(nodes[i].Name)
	}
	for _, p := range problems {
		hosts.Delete(p.Hosts...)
	}
	return hosts
}

// Status is the health report, and the schema of `picket status -o json` and yaml.
type Status struct {
	metav1.TypeMeta `json:",inline"`
	Fleet           string          `json:"fleet,omitempty"` // its name
	OK              bool            `json:"ok"`              // there are no problems
	Hosts           HostCounts      `json:"hosts"`
	DaemonSets      []DaemonSetLine `json:"daemonSets"`
	Jobs            []JobLine       `json:"jobs,omitempty"`
	Problems        []Problem       `json:"problems"`
	// Rebooting lists the hosts that reboot on purpose. It does not affect OK.
	Rebooting []RebootingHost `json:"rebooting,omitempty"`
	// Formats are the releases of picketd in the fleet and the level of formats that they share.
	Formats *fleetlevel.Status `json:"formats,omitempty"`
	// Doors is nil if no Node says whether it is a door.
	Doors *DoorStatus `json:"doors,omitempty"`
	// Images lists the images that the fleet would lose with a single host.
	Images []ImageAtRisk `json:"imagesAtRisk,omitempty"`
	// LabelsChanged lists the pods that were created for other node labels. It does not affect OK.
	LabelsChanged []ChangedLabels `json:"labelsChanged,omitempty"`
	// Misscheduled lists the pods on hosts that their daemon set no longer selects. It does not affect OK.
	Misscheduled []Misscheduled `json:"misscheduled,omitempty"`
	// Stopped lists the daemons that users have stopped on some hosts. It does not affect OK.
	Stopped []Stopped `json:"stopped,omitempty"`
	// RangeOverlaps lists the pod ranges that overlap another network without a known harm. It does not affect OK.
	RangeOverlaps []RangeOverlap `json:"podRangeOverlaps,omitempty"`
	// Unprotected is set if no DaemonSet has picket.io/protect. It does not affect OK.
	Unprotected bool `json:"unprotected,omitempty"`
	// Prune lists the objects that are in no manifest file any more; nil if there are none. It does not affect OK.
	Prune *prune.Result `json:"prune,omitempty"`

	healthyHosts sets.Set[string] // those without a problem of their own
}

// HostCounts counts hosts. Each host is ready, not ready, unreachable (NotHeard) or rebooting; it may also be cordoned or under pressure.
type HostCounts struct {
	Total     int `json:"total"`
	Ready     int `json:"ready"`
	NotReady  int `json:"notReady"`
	NotHeard  int `json:"notHeard"`
	Pressure  int `json:"pressure"`
	Cordoned  int `json:"cordoned"`
	Rebooting int `json:"rebooting,omitempty"`
}

// DaemonSetLine has the counts of a daemon set.
type DaemonSetLine struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Desired   int32  `json:"desired"`
	Updated   int32  `json:"updated"`
	Available int32  `json:"available"`
	Rollout   string `json:"rollout"` // one of daemonset's Rollout constants
	// HostsAway is the reason of the condition HostsAway, if the rollout waits for nothing but unreachable hosts.
	HostsAway string `json:"hostsAway,omitempty"`
	// Progress is the line for a log; see Conclude.
	Progress string `json:"progress,omitempty"`
	// Message and Command are a note, not a problem: the rollout waits for a promotion, no host runs the daemon set, or images run without
	// a registry.
	Message string `json:"message,omitempty"`
	Command string `json:"command,omitempty"`
}

// Problem is one problem, with all hosts that have it.
type Problem struct {
	DaemonSet string   `json:"daemonSet,omitempty"` // "namespace/name"; "" for a problem of hosts or of a Job
	Job       string   `json:"job,omitempty"`       // "namespace/name"
	Hosts     []string `json:"hosts,omitempty"`     // none for a problem of a whole daemon set or Job
	Reason    string   `json:"reason"`              // one word
	Message   string   `json:"message"`             // of the first host
	// Since is the earliest start of the problem on any host; nil if unknown.
	Since *metav1.Time `json:"since,omitempty"`
	// Command solves the problem or shows details. A comment in it names conditions that only the user can judge.
	Command string `json:"command,omitempty"`
	// SoakSeconds is the sum of the soak times that a progressing rollout has not completed, up to a wave that needs a promotion. While an
	// anomaly holds a wave, that wave counts again.
	SoakSeconds int64 `json:"soakSeconds,omitempty"`
	// Final is true if the problem needs a user, so that a program should stop waiting. Conclude finds more such problems than Build.
	Final bool `json:"final,omitempty"`
	// Unreachable is true if the problem is that its hosts are off or do not answer.
	Unreachable bool `json:"unreachable,omitempty"`
	// Files names the manifest files that made a failing change. Evidence has further lines, such as the end of the log. Conclude sets
	// both for one problem of a daemon set.
	Files    string `json:"files,omitempty"`
	Evidence string `json:"evidence,omitempty"`

	// Consequence is true if another problem has the cause and the fix of this problem. Output for people omits such a problem.
	Consequence bool `json:"consequence,omitempty"`

	// Details are the messages of consequences that output for people shows with this problem.
	Details []string `json:"-"`
	// Namespace and Pod identify the pod of the first host, if that host may know more than Message: see Diagnose.
	Namespace      string `json:"-"`
	Pod            string `json:"-"`
	groupByMessage bool   // only hosts with the same Message have this problem
}

// IsProgress reports whether the problem is only that a healthy update has not ended yet.
func (p Problem) IsProgress() bool {
	return p.DaemonSet != "" && p.Reason == reasons.Progressing && !p.Final
}

// add adds a problem, or merges it into an existing problem with the same daemon set or Job, and the same reason. With groupByMessage, the
// messages must be equal too.
func (s *Status) add(p Problem) {
	s.OK = false
	same := func(o Problem) bool {
		hasSameSubject := o.DaemonSet == p.DaemonSet && o.Job == p.Job && o.Reason == p.Reason
		isShownAlike := p.DaemonSet != "" || o.Consequence == p.Consequence
		return hasSameSubject && isShownAlike && (!p.groupByMessage || o.Message == p.Message)
	}
	if i := slices.IndexFunc(s.Problems, same); i >= 0 {
		o := &s.Problems[i]
		o.Hosts = append(o.Hosts, p.Hosts...)
		if p.Since.Before(o.Since) {
			o.Since = p.Since
		}
		return
	}
	s.Problems = append(s.Problems, p)
}

func timeOrNil(at metav1.Time) *metav1.Time {
	if at.IsZero() {
		return nil
	}
	return &at
}

// NamespaceFlag returns the flag for a namespace, "" for the default one.
func NamespaceFlag(namespace string) string {
	if namespace == metav1.NamespaceDefault {
		return ""
	}
	return " -n " + namespace
}
