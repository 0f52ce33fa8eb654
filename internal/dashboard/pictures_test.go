//go:build realhost

package dashboard_test

import (
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// TestPictures makes those of the README and the manual:
//
//	PICKET_PICTURES=$PWD/docs/pictures go test -tags realhost ./internal/dashboard -run TestPictures
func TestPictures(t *testing.T) {
	if os.Getenv("PICKET_PICTURES") == "" {
		t.Skip("PICKET_PICTURES names no directory for them")
	}
	s := simulate(t, 30, 3, []string{"backup", "log-shipper", "node-exporter", "proxy", "time-sync"}, withFailureLog("cannot parse /etc/backup.conf: line 3\n"))
	s.update(t, "proxy", "topology.kubernetes.io/zone=a; topology.kubernetes.io/zone=b", 3)
	var done []int
	for i := range 14 {
		done = append(done, i)
	}
	s.change("proxy", s.updated("proxy"), done...)
	s.change("proxy", func(told *daemonset.Status) {
		s.updated("proxy")(told)
		told.Ready, told.Available, told.Updating, told.Code, told.Since = false, false, true, daemonset.CodeContainerCreating, time.Now().Add(time.Hour) // it never counts as failing
	}, 14)
	s.update(t, "node-exporter", "rack=r01", 1)
	s.change("node-exporter", s.soaking("node-exporter", time.Now().Add(100*time.Second)), 0)
	s.update(t, "backup", "rack=r01", 1)
	s.rollBack("backup")
	s.change("log-shipper", crash, 7)
	lost := s.nodes["host-0022"]
	lost.Status.Conditions[0].Status, lost.Status.Conditions[0].Reason = corev1.ConditionUnknown, "NodeStatusUnknown"
	lost.Status.Conditions[0].Message = "unreachable since " + time.Now().Add(-4*time.Minute).UTC().Format(time.RFC3339)
	lost.Status.Conditions[0].LastTransitionTime.Time = time.Now().Add(-4 * time.Minute)
	s.Cache.Set(apitest.Nodes, lost.DeepCopy())
	s.sets["time-sync"].away = daemonset.HostsAway{Reason: reasons.LostAfterUpdate}
	for name := range s.sets {
		s.change(name, func(told *daemonset.Status) {
			told.Silent, told.SilentSince = lost.Status.Conditions[0].Message, time.Now().Add(-4*time.Minute)
		}, 21)
	}

	b := open(t, s.Config(t, "ann", "picket:operators"))
	b.reads("CrashLoopBackOff", "unreachable", "in progress: ", "Soak time ends", "Last log line: cannot parse")
	b.until(`!document.querySelector(".rollout:empty")`)
	for name, dark := range map[string]bool{"fleet": false, "fleet-dark": true} {
		b.dark(dark)
		b.picture(name, 1280, 980)
	}
}
