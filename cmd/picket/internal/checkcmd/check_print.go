package checkcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
)

// print prints the report as text, by file and by object. Files without findings are only counted.
func (r *checkReport) print(out io.Writer) error {
	for _, f := range r.Files {
		text := ""
		for _, object := range f.objectNames() {
			if object != "" {
				text += "  " + object + "\n"
			}
			text += f.formatObject(object)
		}
		text += f.formatSkipped()
		if text == "" {
			continue
		}
		if _, err := io.WriteString(out, f.File+"\n"+text+"\n"); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(out, "%s, %s in %s\n", cli.Pluralize(r.Errors, "error"), cli.Pluralize(r.Warnings, "warning"), cli.Pluralize(len(r.Files), "file"))
	return err
}

// objectNames returns the objects with findings or placements, in the order of the file.
func (f checkedFile) objectNames() (names []string) {
	for _, found := range f.Findings {
		if found.Severity != severitySkipped && !slices.Contains(names, found.Object) {
			names = append(names, found.Object)
		}
	}
	for _, p := range f.Placements {
		if !slices.Contains(names, p.Object) {
			names = append(names, p.Object)
		}
	}
	return names
}

// formatObject returns the findings and placements of an object, or of the whole file for "".
func (f checkedFile) formatObject(object string) (text string) {
	for _, found := range f.Findings {
		if found.Object != object || found.Severity == severitySkipped {
			continue
		}
		text += "    " + found.Severity
		if found.Line > 0 {
			text += fmt.Sprintf(" in line %d", found.Line)
		}
		if found.Field != "" {
			text += ": " + found.Field
		}
		text += ": " + found.Message + "\n"
	}
	for _, p := range f.Placements {
		if p.Object == object {
			text += p.String()
		}
	}
	return text
}

// String returns where a daemon set would run, and why not elsewhere.
func (p placement) String() string {
	text, run, proceeds := "", "would run", "rolls out"
	if p.isJob {
		run, proceeds = "would run once", "runs"
	}
	switch hosts := len(p.Hosts); {
	case hosts > 1 && len(p.Others) == 0:
		text = fmt.Sprintf("    %s on all %d hosts\n", run, hosts)
	case hosts > 0:
		text = "    " + run + " on " + daemonset.Named(p.Hosts) + "\n"
	}
	for _, o := range p.Others {
		text += "    not on " + daemonset.Named(o.Hosts) + ": " + o.Reason + "\n"
	}
	if len(p.Hosts) > 0 {
		for _, o := range p.Overrides {
			text += "    " + o.String() + "\n"
		}
	}
	if len(p.Settings) > 0 {
		text += "    is protected: " + protect.Describe(p.Settings) + "\n"
	}
	if len(p.Waves) > 0 && len(p.Hosts) > 0 {
		waves := p.shownWaves()
		text += "    " + proceeds + " in " + cli.Pluralize(len(waves), "wave") + "\n"
		for i, w := range waves {
			text += fmt.Sprintf("      %d. %s\n", i+1, w)
		}
	}
	if p.duration != "" {
		text += "    " + p.duration + "\n"
	}
	if p.BlindSpot != "" {
		text += "    " + p.BlindSpot + "\n"
	}
	return text + p.formatGates()
}

// shownWaves omits the later waves that a small fleet leaves empty. A selector without hosts stays, because it may be misspelled.
func (p placement) shownWaves() (shown []checkedWave) {
	first, _ := protect.ParseShare(p.Waves[0].Selector)
	if first.Hosts >= len(p.Hosts) {
		return p.Waves[:1]
	}

	for i, w := range p.Waves {
		share, _ := protect.ParseShare(w.Selector)
		mayBeEmpty := i > 0 && (share.Percent > 0 || w.Selector == "")
		if len(w.Hosts) > 0 || !mayBeEmpty {
			shown = append(shown, w)
		}
	}
	return shown
}

// String returns "canary=true: 3 hosts (host-01, host-02, host-03), until picket rollout promote".
func (w checkedWave) String() string {
	text := cmp.Or(w.Selector, "all other hosts") + ": "
	switch share, _ := protect.ParseShare(w.Selector); {
	case share.Hosts > 0 && len(w.Hosts) == 0:
		text += "chosen with the update"
	case share.Hosts > 0:
		text += "so far " + daemonset.Named(w.Hosts)
	case len(w.Hosts) == 0:
		return text + "NO HOSTS"
	default:
		text += cli.Pluralize(len(w.Hosts), "host") + " (" + daemonset.Named(w.Hosts) + ")"
	}
	switch soak := time.Duration(w.SoakSeconds) * time.Second; {
	case w.Hold:
		text += ", until picket rollout promote"
	case soak > 0:
		text += ", until available for " + duration.HumanDuration(soak)
	}
	return text
}

// formatSkipped lists the objects that need Kubernetes, grouped by hint.
func (f checkedFile) formatSkipped() (text string) {
	var hints []string
	objects := map[string][]string{}
	for _, found := range f.Findings {
		if found.Severity != severitySkipped {
			continue
		}
		if objects[found.Message] == nil {
			hints = append(hints, found.Message)
		}
		objects[found.Message] = append(objects[found.Message], found.Object)
	}
	for _, hint := range hints {
		text += "  ignored (requires Kubernetes): " + daemonset.Named(objects[hint]) + "\n    " + hint + "\n"
	}
	return text
}
