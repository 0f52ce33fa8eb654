// Package report builds the health report of a fleet: its problems, the affected hosts, and a command for each problem. `picket status`
// and the dashboard each fetch an Input and call Build, so a new kind of problem is added only here.
package report

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
)

// Input is the state of a fleet, as the API reports it. Callers may omit the parts that they do not show.
type Input struct {
	Nodes        []corev1.Node
	DaemonSets   []DaemonSet
	Level        *fleetlevel.Status
	ImagesAtRisk []daemonset.FleetImage
}

// DaemonSet is a daemon set with the state of its hosts.
type DaemonSet struct {
	*appsv1.DaemonSet
	// Why is worth requesting only if the daemon set is unsettled or has no hosts. If it is nil, the daemon set is judged by its conditions.
	Why *daemonset.Why
}

// Build decides what is wrong with a fleet. It does no I/O and does not modify the input. The problems of hosts come first, then those of
// each daemon set in the order of the input.
func Build(in Input) *Status {
	s := &Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "FleetStatus"},
		OK:       true, DaemonSets: []DaemonSetLine{}, Problems: []Problem{}, Formats: in.Level,
	}
	s.addHosts(in.Nodes)
	s.addKeys(in.Nodes)
	s.addDoors(in.Nodes)
	s.addImages(in.ImagesAtRisk, in.DaemonSets, in.Nodes)
	for _, ds := range in.DaemonSets {
		s.addDaemonSet(ds.DaemonSet, ds.Why)
	}
	return s
}

// Status is the health report, and the schema of `picket status -o json` and yaml.
type Status struct {
	metav1.TypeMeta `json:",inline"`
	OK              bool            `json:"ok"` // there are no problems
	Hosts           HostCounts      `json:"hosts"`
	DaemonSets      []DaemonSetLine `json:"daemonSets"`
	Problems        []Problem       `json:"problems"`
	// Formats are the releases of picketd in the fleet and the level of formats that they share.
	Formats *fleetlevel.Status `json:"formats,omitempty"`
	// Doors is nil if the agent is of an earlier release, which does not report doors.
	Doors *DoorStatus `json:"doors,omitempty"`
	// Images lists the images that the fleet would lose with a single host.
	Images []ImageAtRisk `json:"imagesAtRisk,omitempty"`
}

// HostCounts counts hosts. Each host is ready, not ready or unreachable (NotHeard); it may also be cordoned or under pressure.
type HostCounts struct {
	Total    int `json:"total"`
	Ready    int `json:"ready"`
	NotReady int `json:"notReady"`
	NotHeard int `json:"notHeard"`
	Pressure int `json:"pressure"`
	Cordoned int `json:"cordoned"`
}

// DaemonSetLine has the counts of a daemon set.
type DaemonSetLine struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Desired   int32  `json:"desired"`
	Updated   int32  `json:"updated"`
	Available int32  `json:"available"`
	Rollout   string `json:"rollout"` // one of daemonset's Rollout constants
	// Message and Command are a note, not a problem: the rollout waits for a promotion, no host runs the daemon set, or images run without
	// a registry.
	Message string `json:"message,omitempty"`
	Command string `json:"command,omitempty"`
}

// Problem is one problem, with all hosts that have it.
type Problem struct {
	DaemonSet string   `json:"daemonSet,omitempty"` // "namespace/name"; "" for a problem of hosts
	Hosts     []string `json:"hosts,omitempty"`     // none for a problem of the whole daemon set
	Reason    string   `json:"reason"`              // one word
	Message   string   `json:"message"`             // of the first host
	// Since is the earliest start of the problem on any host; nil if unknown.
	Since *metav1.Time `json:"since,omitempty"`
	// Command solves the problem or shows details. A comment in it names conditions that only the user can judge.
	Command string `json:"command,omitempty"`

	// Namespace and Pod identify the pod of the first host, if that host may know more than Message: see Diagnose.
	Namespace      string `json:"-"`
	Pod            string `json:"-"`
	groupByMessage bool   // only hosts with the same Message have this problem
}

// add adds a problem, or merges it into an existing problem with the same daemon set and reason. With groupByMessage, the messages must
// be equal too.
func (s *Status) add(p Problem) {
	s.OK = false
	same := func(o Problem) bool {
		return o.DaemonSet == p.DaemonSet && o.Reason == p.Reason && (!p.groupByMessage || o.Message == p.Message)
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

// addHosts counts the hosts, and adds the problems in their Node conditions.
func (s *Status) addHosts(nodes []corev1.Node) {
	s.Hosts.Total = len(nodes)
	for i := range nodes {
		n := &nodes[i]
		if n.Spec.Unschedulable {
			s.Hosts.Cordoned++
		}
		strained := false
		ready := corev1.NodeCondition{Status: corev1.ConditionUnknown, Message: "it has not said yet how it stands"}
		for _, c := range n.Status.Conditions {
			switch {
			case c.Type == corev1.NodeReady:
				ready = c
			case c.Status == corev1.ConditionTrue && c.Type == daemonset.NodePodsUnstable:
				s.add(unstablePods(n.Name, c))
			case c.Status == corev1.ConditionTrue:
				strained = strained || strings.HasSuffix(string(c.Type), "Pressure")
				for _, message := range conditionMessages(c) {
					s.addCondition(n.Name, c, message)
				}
			}
		}
		if strained {
			s.Hosts.Pressure++
		}
		s.addReady(n.Name, ready)
	}
}

// conditionMessages returns the message of a condition, or each of the lost writes that it lists: several hosts may report the same one.
func conditionMessages(c corev1.NodeCondition) []string {
	if c.Type == "WriteOverwritten" {
		return strings.Split(c.Message, "\n")
	}
	return []string{c.Message}
}

func timeOrNil(at metav1.Time) *metav1.Time {
	if at.IsZero() {
		return nil
	}
	return &at
}

func (s *Status) addReady(host string, ready corev1.NodeCondition) {
	p := Problem{Hosts: []string{host}, Reason: ready.Reason, Message: strings.TrimPrefix(ready.Message, host+": "), Since: timeOrNil(ready.LastTransitionTime)}
	switch ready.Status {
	case corev1.ConditionTrue:
		s.Hosts.Ready++
		return
	case corev1.ConditionFalse:
		s.Hosts.NotReady++
		p.Command = "journalctl -u picketd -u containerd  # on " + host
		switch ready.Reason {
		case "NodeDeleted":
			p.Command = "picket admit " + host + "  # on another host"
		case "PicketdOutdated":
			p.Command = "picketd --version  # on " + host + ", and install there what the others run"
		}
	default:
		s.Hosts.NotHeard++
		p.Command = "picket delete node " + host + "  # only when it is gone for good"
		if ready.Reason == "NodeDown" {
			p.Command += "; otherwise start the host"
		}
	}
	s.add(p)
}

// IsSettled reports whether a rollout is complete and its pods are stable, so that the daemon set's counts are enough.
func IsSettled(ds *appsv1.DaemonSet) bool { return isComplete(ds) && !isUnstable(ds) }

func isComplete(ds *appsv1.DaemonSet) bool {
	return ds.Status.ObservedGeneration >= ds.Generation && ConditionOf(ds, daemonset.ConditionProgressing).Reason == "RolloutComplete"
}

func isUnstable(ds *appsv1.DaemonSet) bool {
	return ConditionOf(ds, daemonset.ConditionUnstable).Status == corev1.ConditionTrue
}

// HasNoHosts reports whether all hosts have observed a daemon set and none of them runs it.
func HasNoHosts(ds *appsv1.DaemonSet) bool {
	return isComplete(ds) && ds.Status.DesiredNumberScheduled == 0
}

// ConditionOf returns a condition of a daemon set; an empty one if it has none of that type.
func ConditionOf(ds *appsv1.DaemonSet, kind appsv1.DaemonSetConditionType) appsv1.DaemonSetCondition {
	for _, c := range ds.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return appsv1.DaemonSetCondition{}
}

// addDaemonSet adds the line and the problems of a daemon set. why may be nil.
func (s *Status) addDaemonSet(ds *appsv1.DaemonSet, why *daemonset.Why) {
	line := DaemonSetLine{
		Namespace: ds.Namespace, Name: ds.Name, Rollout: daemonset.RolloutComplete,
		Desired: ds.Status.DesiredNumberScheduled, Updated: ds.Status.UpdatedNumberScheduled, Available: ds.Status.NumberAvailable,
	}
	s.addTagLookup(ds, &line)
	switch {
	case why != nil:
		// The answer is newer than ds: the line must not show the counts of one and the state of the other.
		line.Rollout, line.Desired, line.Updated, line.Available = why.Rollout.State, why.Rollout.Desired, why.Rollout.Updated, why.Rollout.Available
		if why.Rollout.State == daemonset.RolloutHeld || why.Rollout.State == daemonset.RolloutNoHosts {
			line.Message, line.Command = why.Rollout.Message, why.Rollout.Command
		}
		s.addWhy(why)
	case HasNoHosts(ds):
		line.Rollout, line.Message, line.Command = daemonset.RolloutNoHosts, "it matches no host", whyCommand(ds)
	case !IsSettled(ds):
		line.Rollout = s.addUnexamined(ds)
	}
	s.DaemonSets = append(s.DaemonSets, line)
}

// addUnexamined judges a daemon set that is not settled by its conditions alone, and returns the state of its rollout. It adds a problem
// unless all pods are available and stable and the update waits for a user.
func (s *Status) addUnexamined(ds *appsv1.DaemonSet) string {
	p := Problem{DaemonSet: ds.Namespace + "/" + ds.Name, Reason: "NotAvailable", Message: ConditionOf(ds, daemonset.ConditionAvailable).Message, Command: whyCommand(ds)}
	state, waits := daemonset.RolloutProgressing, false
	switch progress, blocked := ConditionOf(ds, daemonset.ConditionProgressing), ConditionOf(ds, daemonset.ConditionBlocked); {
	case ds.Status.ObservedGeneration < ds.Generation:
	case isComplete(ds):
		state = daemonset.RolloutComplete
	case progress.Reason == "RolloutPaused":
		state, waits = daemonset.RolloutPaused, true
	case blocked.Reason == daemonset.BlockedByWave:
		state, waits = daemonset.RolloutHeld, true
	case blocked.Status == corev1.ConditionTrue:
		state, p.Reason, p.Message = daemonset.RolloutBlocked, daemonset.RolloutBlocked, blocked.Message
	case progress.Reason == "WaitingForDelete":
		state, waits = daemonset.RolloutOnDelete, true
	}
	switch available := ds.Status.NumberAvailable == ds.Status.DesiredNumberScheduled; {
	case !available || state == daemonset.RolloutBlocked:
	case isUnstable(ds):
		p.Reason, p.Message = daemonset.ReasonUnstable, ConditionOf(ds, daemonset.ConditionUnstable).Message
	case waits:
		return state
	default:
		p.Reason, p.Message = state, ConditionOf(ds, daemonset.ConditionProgressing).Message
	}
	s.add(p)
	return state
}

func whyCommand(ds *appsv1.DaemonSet) string {
	return "picket why ds/" + ds.Name + NamespaceFlag(ds.Namespace)
}

// addWhy adds the problems of the pods. It adds the rollout itself if it is blocked, or if it is progressing and no pod explains that. Pods
// of unreachable hosts are omitted, because the hosts are reported.
func (s *Status) addWhy(why *daemonset.Why) {
	of := why.Namespace + "/" + why.Name
	rollout := Problem{DaemonSet: of, Reason: why.Rollout.State, Message: why.Rollout.Message, Command: why.Rollout.Command}
	if why.Rollout.State == daemonset.RolloutBlocked {
		s.add(rollout)
	}
	explained := false
	for _, h := range why.Hosts {
		explained = explained || h.State == daemonset.HostSilent
		if HasProblem(h) {
			explained = true
			p := Problem{DaemonSet: of, Hosts: []string{h.Host}, Reason: ReasonOf(h), Message: h.Message, Since: h.Since, Command: podCommand(why, h)}
			if IsPodFailing(h) {
				p.Namespace, p.Pod = why.Namespace, h.Pod
			}
			s.add(p)
		}
	}
	if why.Rollout.State == daemonset.RolloutProgressing && !explained {
		s.add(rollout)
	}
}

// HasProblem reports whether a host's pod has a problem that is not just its turn in an update.
func HasProblem(h daemonset.WhyHost) bool {
	switch h.State {
	case daemonset.HostNotReady, daemonset.HostFailed:
		return true
	case daemonset.HostNoPod:
		return h.Placed
	}
	return h.Reason == daemonset.ReasonUnstable || h.Reason == daemonset.CodeAside.String() || h.Reason == daemonset.CodeSurgeFails.String()
}

// IsPodFailing reports whether the problem of a host is that its pod does not become ready or is unstable.
func IsPodFailing(h daemonset.WhyHost) bool {
	return h.Pod != "" && (h.State == daemonset.HostNotReady || h.State == daemonset.HostFailed || h.Reason == daemonset.ReasonUnstable)
}

// ReasonOf returns a reason that is equal for hosts with the same problem.
func ReasonOf(h daemonset.WhyHost) string {
	switch h.Reason {
	case "":
		return h.State
	case daemonset.CodeErrImagePull.String(): // the two alternate
		return daemonset.CodeImagePullBackOff.String()
	}
	return h.Reason
}

// podCommand returns the command that shows the cause of a pod's problem.
func podCommand(why *daemonset.Why, h daemonset.WhyHost) string {
	switch {
	case h.Pod == "" || h.Reason == daemonset.CodeAside.String():
		return "picket describe ds/" + why.Name + NamespaceFlag(why.Namespace)
	case h.Reason == daemonset.CodeSurgeFails.String(): // the name of that pod is known only on its own host
		return "picket events --types Warning" + NamespaceFlag(why.Namespace)
	case h.Reason == daemonset.CodeCrashLoopBackOff.String():
		return "picket logs " + h.Pod + NamespaceFlag(why.Namespace) + " --previous"
	}
	return "picket describe pod " + h.Pod + NamespaceFlag(why.Namespace)
}

// NamespaceFlag returns the flag for a namespace, "" for the default one.
func NamespaceFlag(namespace string) string {
	if namespace == metav1.NamespaceDefault {
		return ""
	}
	return " -n " + namespace
}
