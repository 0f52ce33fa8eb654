//go:build realhost

package dashboard_test

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/trial"
)

func TestTheOldPodBesideTheNewPod(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"}, func(o *api.Options) {
		o.NodeName = "host-0001"
		o.Comparison = func(types.NamespacedName) anomaly.Result {
			return anomaly.Result{
				At: time.Now(), Lines: []string{"<b>connection refused</b>"},
				Sent:   anomaly.Signal{Old: new(5210.0), New: new(0.0), Verdict: anomaly.Anomaly, Message: "it has stopped"},
				Errors: anomaly.Signal{Verdict: anomaly.NotCompared, Message: "no log"},
				CPU:    anomaly.Signal{Verdict: anomaly.Normal},
				Memory: anomaly.Signal{Verdict: anomaly.Anomaly, WarnsOnly: true, Message: "it grows"},
			}
		}
	})
	s.sets["web"].told[0].Trial.Health = trial.Compared | trial.Anomalous
	s.sets["web"].told[1].Trial.Health = trial.Compared
	s.tell("web")

	b := open(t, s.Config(t, "bob", "picket:viewers"))
	b.look("#/daemonset/default/web")
	b.hasText(".comparison tbody tr:first-child td", "5210 B/s|0 B/s|ANOMALY: it has stopped")
	b.hasText(".comparison .bad", "ANOMALY: it has stopped")
	b.hasText(".comparison pre", "<b>connection refused</b>")
	b.hasText(".comparison tbody th", "Sent|Memory")
	b.hasText(".comparison h3 a", "host-0001")

	s.change("web", func(told *daemonset.Status) { told.Trial.Health = trial.Compared }, 0)
	b.until(`!document.body.innerText.includes("Old and new pods")`)
}
