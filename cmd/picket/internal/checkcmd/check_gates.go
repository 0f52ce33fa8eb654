package checkcmd

import (
	"context"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/wavecheck"
	"github.com/picketd/picket/internal/window"
)

// addGates adds the maintenance window to the file's last placement, and the results of the wave check for the pods that run now.
func (r *checkReport) addGates(ctx context.Context, file int, ds *appsv1.DaemonSet, t *checkTarget) {
	p := &r.Files[file].Placements[len(r.Files[file].Placements)-1]
	if w := window.Of(ds.Annotations); !w.IsZero() {
		p.Window = new(w.At(time.Now()))
	}
	query := ds.Annotations[wavecheck.Annotation]
	if query == "" {
		return
	}
	if t.client == nil {
		p.Check = &wavecheck.Round{Outcome: wavecheck.Unknown, Message: "the check was not tried, because that needs a fleet"}
		return
	}
	round, err := cli.RunWaveCheck(ctx, t.client.Discovery().RESTClient(), types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}, query)
	if err != nil {
		round = wavecheck.Summarize(time.Now(), nil, err)
	}
	if p.Check = &round; round.Outcome != wavecheck.Passed {
		r.addFinding(file, finding{
			Severity: severityWarning, Object: p.Object, Field: field.NewPath("metadata", "annotations").Key(wavecheck.Annotation).String(),
			Message: "with the current pods, " + round.Message + ". A wave ends only if the query returns nonzero values for its hosts",
		})
	}
}

func (p placement) formatGates() (text string) {
	if p.Window != nil {
		text += "    " + p.Window.Message + "\n"
	}
	if p.Check != nil {
		text += "    " + p.Check.Message + "\n"
		for _, h := range p.Check.Hosts {
			text += "      " + h.String() + "\n"
		}
	}
	return text
}
