package checkcmd

import (
	"context"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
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
	warn := func(message string) {
		at := field.NewPath("metadata", "annotations").Key(wavecheck.Annotation)
		r.addFinding(file, finding{Severity: severityWarning, Object: p.Object, Field: at.String(), Message: message})
	}
	if wavecheck.MayCompareNaN(query) {
		warn("a ratio is NaN on a host without traffic, and NaN < bool 0.05 is 0, which fails the revision. " +
			"Multiply instead, as in errors <= bool 0.05 * requests, or keep only divisors > 0")
	}
	if t.client == nil {
		p.Check = &wavecheck.Round{Outcome: wavecheck.Unknown, Message: "the check was not tried, because that needs a fleet"}
		if wavecheck.IsOptional(query) {
			p.Check.Message += "; unless a door has prometheus.url, picket skips it, and " + unproven(query)
		}
		return
	}
	round, err := cli.RunWaveCheck(ctx, t.client.Discovery().RESTClient(), types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}, query)
	if err != nil {
		round = wavecheck.Summarize(time.Now(), nil, err)
	}
	p.Check = &round
	switch {
	case round.Skipped:
		warn(round.Message + ", so " + unproven(query) + ". Set prometheus.url on each door, or picket_prometheus_url in Ansible")
	case round.Outcome != wavecheck.Passed:
		warn("with the current pods, " + round.Message + ". A wave ends only if the query returns nonzero values for its hosts")
	}
}

// unproven says what a fleet does not know if it skips a query.
func unproven(query string) string {
	var metrics []string
	for _, selector := range wavecheck.Selectors(query) {
		name, _, _ := strings.Cut(selector.Text, "{")
		isDaemons := name != "" && name != "up"
		if isDaemons && !slices.Contains(metrics, name) {
			metrics = append(metrics, name)
		}
	}
	const text = "it is not proven that the daemon does its work: a pod that is ready passes its wave"
	if len(metrics) == 0 {
		return text
	}
	return text + " regardless of " + strings.Join(metrics, ", ")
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
