package checkcmd

import (
	"context"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/timing"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
)

// addTimingWarnings warns about probes that are too slow for the soak time, for which the built-in defaults apply without a fleet, and about
// grace periods that a shutdown cuts. A door does not warn about those, because apply --warnings-as-errors would fail for a working manifest.
func (r *checkReport) addTimingWarnings(files []manifest.CheckedFile) {
	for i, f := range files {
		for _, obj := range f.File.Objects {
			ds, ok := obj.(*appsv1.DaemonSet)
			if !ok || isRefused(f.Errors, manifest.RefOf(ds)) {
				continue
			}
			for _, w := range append(timing.LateProbes(ds, protect.OfConfigMap(nil)), timing.CutGracePeriods(ds)...) {
				r.addFinding(i, finding{Severity: severityWarning, Object: manifest.RefOf(ds).String(), Field: w.Field, Message: w.Text})
			}
		}
	}
}

// addDuration adds the expected duration of an update to a placement that has its waves.
func (p *placement) addDuration(ctx context.Context, ds *appsv1.DaemonSet, t *checkTarget) {
	if len(p.Waves) == 0 {
		return
	}
	hosts := make([]int, len(p.Waves))
	for i, w := range p.Waves {
		hosts[i] = len(w.Hosts)
	}

	measured := cli.FetchTurn(ctx, t.client.Discovery().RESTClient(), ds)
	if e, ok := timing.OfUpdate(ds, hosts, measured); ok {
		p.ExpectedSeconds, p.duration = int64(e.Total()/time.Second), e.String()
	}
}
