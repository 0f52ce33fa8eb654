package agent_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// While a DaemonSet is updated, plans and sums read what is kept of the other hosts. It is always what would be made anew.
func TestKeptWordsAreCurrent(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		s := newHostShare(t, 5, 1)
		defer s.Stop()
		l := s.Loop
		d := l.Specs.Entries[s.sets[0]]
		var notices []cluster.Notice
		var reports []cluster.Object
		for i := range s.names {
			_, _, notice := s.voice(i)
			notices, reports = append(notices, notice), append(reports, s.report(i, l.Node.Report)...)
		}
		s.meet(notices, reports)
		said := make([][]cluster.Status, len(s.names)) // host and pod, for each round
		for i := range s.names {
			said[i] = s.statuses(i, 4, func(round int, say func(string, []byte)) {
				own := d.OwnStatus
				own.PodUID, own.Restarts = types.UID(uuid.NewSHA1(uuid.Nil, []byte(s.names[i])).String()), int32(round)
				own.Stuck = round == 3
				say(nodes.StatusUnit, nodes.Status{ContainerdUp: round != 1, Since: time.Now().Add(time.Duration(round))}.Encode())
				say(d.StatusUnit, own.Encode())
			})
			said[i] = append(said[i][:2], said[i][len(said[i])-6:]...)
			s.hear(said[i][:2]...)
		}
		judge := func(want string) {
			t.Helper()
			s.inLoop(func() {
				for _, statuses := range [][]daemonset.Status{l.Progress.StatusesOf(d), l.Progress.DecisiveStatuses(d)} {
					if got := daemonset.OutcomeOf(d.Object, d.History.Current().Hash(), "", statuses, daemonset.Stage{}); got != want {
						t.Errorf("from the statuses of %d hosts the outcome is %q, not %q", len(statuses), got, want)
					}
				}
			})
		}
		s.After(time.Minute)
		judge("Available")
		s.hear(said[3][7])
		judge("Failed")
		var before map[string]daemonset.PeerStatus
		for _, step := range []struct {
			what string
			do   func()
		}{
			{"the DaemonSet is updated", func() { s.Apply(strings.ReplaceAll(agenttest.WebOf("busybox:2", ""), "web", s.sets[0].Name)) }},
			{"a pod restarted", func() { s.hear(said[0][3]) }},
			{"a host is lost", func() { s.inLoop(func() { s.appear(s.names[1], false) }) }},
			{"it is back", func() { s.inLoop(func() { s.appear(s.names[1], true) }) }},
			{"containerd does not answer on a host", func() { s.hear(said[2][2]) }},
			{"nor after a while", func() { s.After(2 * progress.LateAfter) }},
			{"it answers", func() { s.hear(said[2][4]) }},
		} {
			step.do()
			s.Quiet()
			s.inLoop(func() {
				if d.Peers.ByHost == nil {
					t.Errorf("%s: nothing is kept", step.what)
				}
				kept, peers := l.Progress.PeersOf(d)
				d.Peers = specs.PeerCache{}
				now, peersNow := l.Progress.PeersOf(d)
				if !reflect.DeepEqual(kept, now) || !reflect.DeepEqual(peers, peersNow) {
					t.Errorf("%s: kept is\n%+v %+v\nand not\n%+v %+v", step.what, kept, peers, now, peersNow)
				} else if reflect.DeepEqual(before, now) {
					t.Errorf("%s: that changes nothing", step.what)
				}
				before = kept
			})
		}
	})
}
