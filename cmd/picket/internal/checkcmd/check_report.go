package checkcmd

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// checkReport is the result of `picket check`, and the schema of its -o json and yaml.
type checkReport struct {
	metav1.TypeMeta `json:",inline"`
	Errors          int           `json:"errors"`
	Warnings        int           `json:"warnings"`
	Files           []checkedFile `json:"files"`
}

type checkedFile struct {
	File     string    `json:"file"`
	Findings []finding `json:"findings"` // by object, each in the order of the lines
	// Converted is set for a compose project, which a door cannot read.
	Converted bool `json:"converted,omitempty"`
	// Placements has the daemon sets without errors, if the hosts are known.
	Placements []placement `json:"placements,omitempty"`
}

// Severities of a finding.
const (
	severityError   = "error"
	severityWarning = "warning"
	// severitySkipped is for an object that needs Kubernetes.
	severitySkipped = "leftOut"
)

type finding struct {
	Severity string `json:"severity"`
	Line     int    `json:"line,omitempty"`
	Object   string `json:"object,omitempty"` // "daemonset/default/web"; "" for the file as a whole
	Field    string `json:"field,omitempty"`
	Message  string `json:"message"`
}

// placement has the hosts where a daemon set would run.
type placement struct {
	workload *appsv1.DaemonSet
	isJob    bool
	Object   string          `json:"object"`
	Hosts    []string        `json:"hosts"`
	Others   []excludedHosts `json:"others,omitempty"`
	// Waves are the groups of hosts in update order; empty without waves.
	Waves []checkedWave `json:"waves,omitempty"`
	// ExpectedSeconds is the estimated duration of an update in waves, without holds. duration explains it.
	ExpectedSeconds int64 `json:"expectedSeconds,omitempty"`
	duration        string
	// BlindSpot says which failures the canary of a protected DaemonSet misses.
	BlindSpot string `json:"blindSpot,omitempty"`
	// Settings are those of a protected DaemonSet, with their sources.
	Settings []protect.Setting `json:"settings,omitempty"`
	// Window is the state of picket.io/window. Check has the results of picket.io/wave-check for the current pods.
	Window *window.State    `json:"window,omitempty"`
	Check  *wavecheck.Round `json:"check,omitempty"`
	// Overrides groups Hosts by their override; empty without the annotation picket.io/overrides.
	Overrides []checkedOverride `json:"overrides,omitempty"`
}

type checkedWave struct {
	Selector    string   `json:"selector"` // "" for the last wave, which has all other hosts
	Hosts       []string `json:"hosts"`
	SoakSeconds int64    `json:"soakSeconds,omitempty"`
	Hold        bool     `json:"hold,omitempty"`
}

// excludedHosts lists hosts that would not run the daemon set, all for the same reason.
type excludedHosts struct {
	Hosts  []string `json:"hosts"`
	Reason string   `json:"reason"`
}

func newCheckReport(files []manifest.CheckedFile) *checkReport {
	r := &checkReport{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "CheckReport"}}
	duplicates := manifest.Duplicates(files)
	for i, f := range files {
		r.Files = append(r.Files, checkedFile{File: f.Path, Findings: []finding{}})
		for _, e := range f.Errors {
			r.addFinding(i, finding{severityError, e.Line, objectName(e.Ref), e.Field, e.Text})
		}
		for _, e := range duplicates[i] { // only a warning, because the files may be meant for different fleets
			r.addFinding(i, finding{severityWarning, e.Line, objectName(e.Ref), e.Field, e.Text})
		}
		for _, w := range f.File.Warnings {
			r.addFinding(i, finding{severityWarning, w.Line, objectName(w.Ref), w.Field, w.Text})
		}
		for _, advice := range chartAdvice(f.File) {
			r.addFinding(i, finding{Severity: severityWarning, Message: advice})
		}
		for _, s := range f.File.Skipped {
			r.addFinding(i, finding{severitySkipped, s.Line, s.Kind + " " + s.Name, "", s.Hint()})
		}
		slices.SortStableFunc(r.Files[i].Findings, func(a, b finding) int { return cmp.Compare(a.Line, b.Line) })
	}
	return r
}

func objectName(ref manifest.Ref) string {
	if ref.Kind == "" {
		return ""
	}
	return ref.String()
}

func (r *checkReport) addFinding(file int, f finding) {
	switch f.Severity {
	case severityError:
		r.Errors++
	case severityWarning:
		r.Warnings++
	}
	r.Files[file].Findings = append(r.Files[file].Findings, f)
}
