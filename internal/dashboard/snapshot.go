package dashboard

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// snapshot is the state of the fleet that browsers render. Its JSON is compact: each host or pod is one letter of a string.
type snapshot struct {
	Hosts  []string         `json:"hosts"` // sorted; null, like Sum, until the first lists have arrived
	Labels map[string]label `json:"labels"`
	// Nodes has a letter for each host: r(eady), n(ot ready), s(ilent) or (re)b(ooting); in upper case if it is cordoned.
	Nodes string          `json:"nodes"`
	Sets  []*daemonSetRow `json:"sets"` // sorted
	Sum   *summary        `json:"sum"`
	// Trouble is the reason why the snapshot may be stale.
	Trouble string `json:"trouble,omitempty"`
}

// diff returns the message that updates a browser from old to p, and whether anything has changed.
func (p *snapshot) diff(old *snapshot) (m message, isNew bool) {
	if old == nil || (p.Sum == nil) != (old.Sum == nil) || !slices.Equal(p.Hosts, old.Hosts) || !reflect.DeepEqual(p.Labels, old.Labels) || !slices.EqualFunc(p.Sets, old.Sets, sameKey) {
		return message{Whole: p}, true
	}
	if p.Nodes != old.Nodes {
		m.Nodes, isNew = p.Nodes, true
	}
	for i, s := range p.Sets {
		if s != old.Sets[i] && !reflect.DeepEqual(s, old.Sets[i]) {
			m.Sets, isNew = append(m.Sets, s), true
		}
	}
	if !reflect.DeepEqual(p.Sum, old.Sum) {
		m.Sum, isNew = p.Sum, true
	}
	if p.Trouble != old.Trouble {
		m.Trouble, isNew = &p.Trouble, true
	}
	return m, isNew
}

func sameKey(a, b *daemonSetRow) bool { return a.Key == b.Key }

// label has the values of one label key, and for each host the index of its value; -1 if the host lacks the label.
type label struct {
	Values []string `json:"values"`
	Of     []int    `json:"of"`
}

// daemonSetRow is the state of a daemon set on all hosts.
type daemonSetRow struct {
	Key string `json:"key"` // namespace/name
	// Cells has one of the cell constants for each host.
	Cells   string          `json:"cells"`
	Rollout whyinfo.Rollout `json:"rollout"`
	Waves   []whyinfo.Wave  `json:"waves,omitempty"` // see whyinfo.WithHosts
	Times   times           `json:"times,omitempty"`
	// Next lists the first hosts that wait for their update.
	Next []string `json:"next,omitempty"`
	// Canaries are the hosts of the first wave, until it has ended. Anomalies are the hosts whose new pod has an anomaly.
	Canaries      *hostList `json:"canaries,omitempty"`
	Anomalies     *hostList `json:"anomalies,omitempty"`
	HeldByAnomaly bool      `json:"heldByAnomaly,omitempty"`
	// Keeping has the positions of the hosts whose old pod is available while their update fails.
	Keeping []int `json:"keeping,omitempty"`
}

// isAtRest reports whether only a watch event can change the row. Any other row is polled, because a DaemonSet's status omits much of it:
// the stage of a paused update, most hosts' reasons, the time that a pod has had to start, and an anomaly that only warns.
func (r *daemonSetRow) isAtRest() bool {
	isFinished := r.Rollout.State == reasons.Complete || r.Rollout.State == reasons.NoHosts
	soaks := slices.ContainsFunc(r.Waves, func(w whyinfo.Wave) bool { return w.State == reasons.Soaking })
	hasSteadyPods := r.Anomalies == nil && !strings.ContainsRune(r.Cells, cellChanging)
	return isFinished && !soaks && hasSteadyPods
}

// States of a daemon set's pod on a host.
const (
	cellUnknown   = ' ' // not fetched yet
	cellNone      = '-' // the daemon set is not placed on the host
	cellAvailable = 'a'
	cellOld       = 'o' // available, and waits for its update
	cellChanging  = 'u' // starting, stopping or updating
	cellFailing   = 'f'
	cellSilent    = 's' // the host is unreachable
	cellRebooting = 'b' // the host reboots on purpose
)

// startingReasons are the reasons that are normal for a starting pod.
var startingReasons = []string{"", reasons.ContainerCreating, reasons.PodInitializing, reasons.NotReady, reasons.NoPod, reasons.ReadinessProbe}

func cellOf(h whyinfo.Host, now time.Time) byte {
	switch {
	case h.State == reasons.Silent && (h.Placed || h.Pod != ""):
		return cellSilent
	case h.Pod == "" && !h.Placed:
		return cellNone
	case h.State == reasons.Rebooting:
		return cellRebooting
	case report.HasProblem(h):
		if h.State != reasons.Failed && slices.Contains(startingReasons, h.Reason) && (h.Since == nil || now.Sub(h.Since.Time) < report.StartTime) {
			return cellChanging
		}
		return cellFailing
	case h.State != reasons.Available:
		return cellChanging
	case h.Current:
		return cellAvailable
	}
	return cellOld
}

// maxNext limits daemonSetRow.Next.
const maxNext = 5

// newRow converts the API's response to a row. index maps host names to positions in snapshot.Hosts.
func newRow(why *whyinfo.Why, index map[string]int, now time.Time) *daemonSetRow {
	unnamed := byte(cellNone)
	if why.Omitted > 0 {
		unnamed = cellAvailable
	}
	cells := slices.Repeat([]byte{unnamed}, len(index))
	s := &daemonSetRow{Key: why.Namespace + "/" + why.Name, Rollout: why.Rollout, Waves: whyinfo.WithHosts(why.Waves), Times: timesOfUpdate(why)}
	open := 1 + slices.IndexFunc(why.Waves, func(w whyinfo.Wave) bool { return w.State != whyinfo.WaveDone })
	for _, h := range why.Hosts {
		i, known := index[h.Host]
		if !known {
			continue
		}
		cells[i] = cellOf(h, now)
		if cells[i] == cellFailing && h.State == reasons.Available && !report.IsPodFailing(h) {
			s.Keeping = append(s.Keeping, i)
		}
		if cells[i] == cellOld && h.Wave == open && len(s.Next) < maxNext {
			s.Next = append(s.Next, h.Host)
		}
	}
	s.Cells = string(cells)
	return s
}

// nodeLetter returns the letter of a host in snapshot.Nodes.
func nodeLetter(n *corev1.Node) byte {
	letter := byte('s')
	switch ready := statusof.Node(n, corev1.NodeReady).Status; {
	case report.IsRebooting(n):
		letter = 'b'
	case ready == corev1.ConditionTrue:
		letter = 'r'
	case ready == corev1.ConditionFalse:
		letter = 'n'
	}
	if n.Spec.Unschedulable {
		letter -= 'a' - 'A'
	}
	return letter
}

// labelsOf returns the labels by which pages group and filter hosts. It omits the hostname label, which pages derive from the name.
func labelsOf(nodes []corev1.Node) map[string]label {
	values := map[string]map[string]int{}
	for _, n := range nodes {
		for key, value := range n.Labels {
			if values[key] == nil {
				values[key] = map[string]int{}
			}
			values[key][value] = 0
		}
	}
	labels := map[string]label{}
	for key, of := range values {
		if key == corev1.LabelHostname {
			continue
		}
		l := label{Values: slices.Sorted(maps.Keys(of)), Of: make([]int, len(nodes))}
		for i, value := range l.Values {
			of[value] = i
		}
		for i, n := range nodes {
			l.Of[i] = -1
			if value, has := n.Labels[key]; has {
				l.Of[i] = of[value]
			}
		}
		labels[key] = l
	}
	return labels
}

// trimNode drops the fields that snapshots do not need, because a fleet may have thousands of Nodes.
func trimNode(n *corev1.Node) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: n.Labels, Annotations: n.Annotations},
		Spec:       corev1.NodeSpec{Unschedulable: n.Spec.Unschedulable},
		Status:     corev1.NodeStatus{Conditions: n.Status.Conditions},
	}
}
