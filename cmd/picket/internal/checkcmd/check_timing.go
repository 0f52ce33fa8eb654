package checkcmd

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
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

// parallelEstimates is how many DaemonSets check asks the fleet about at a time.
const parallelEstimates = 8

// addDurations adds the expected duration of each update in waves. The requests overlap, because each DaemonSet needs one.
func (r *checkReport) addDurations(ctx context.Context, t *checkTarget) {
	if t.client == nil {
		return
	}

	var group errgroup.Group
	group.SetLimit(parallelEstimates)
	for _, file := range r.Files {
		for i := range file.Placements {
			group.Go(func() error {
				file.Placements[i].addDuration(ctx, t)
				return nil
			})
		}
	}
	_ = group.Wait()
}

func (p *placement) addDuration(ctx context.Context, t *checkTarget) {
	if p.isJob || len(p.Hosts) == 0 || len(p.Waves) == 0 {
		return
	}
	hosts := make([]int, len(p.Waves))
	for i, w := range p.Waves {
		hosts[i] = len(w.Hosts)
	}

	measured := cli.FetchTurn(ctx, t.client.Discovery().RESTClient(), p.workload)
	if e, ok := timing.OfUpdate(p.workload, hosts, measured); ok {
		p.ExpectedSeconds, p.duration = int64(e.Total()/time.Second), e.String()
	}
}
