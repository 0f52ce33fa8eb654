package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// This file reads what only a pod's own host knows about an update: the log of a failed pod, and the comparison of two pods.

// failureView is the cause of a failed update.
type failureView struct {
	Cause    string `json:"cause"`
	Host     string `json:"host,omitempty"`
	Log      string `json:"log,omitempty"`
	LogError string `json:"logError,omitempty"`
}

func (a API) describeFailure(ctx context.Context, cause string, why *whyinfo.Why) *failureView {
	view := &failureView{Cause: cause}
	if why.Failure == nil {
		return view
	}
	log, err := report.FetchFailureLog(ctx, why, a.getText)
	view.Host, view.Log = why.Failure.Host, strings.TrimRight(strings.ReplaceAll(string(log), "\r\n", "\n"), " \t\r\n")
	if err != nil {
		view.LogError = err.Error()
	}
	return view
}

// comparisonView shows the anomalies of a host's new pod beside the values of its old pod. It has either rows or an error.
type comparisonView struct {
	Host  string                 `json:"host"`
	At    time.Time              `json:"at,omitzero"`
	Rows  []report.ComparisonRow `json:"rows,omitempty"`
	Lines []string               `json:"lines,omitempty"`
	Error string                 `json:"error,omitempty"`
}

// describeComparisons returns the comparisons of the first hosts with an anomaly, and the number of further such hosts.
func (a API) describeComparisons(ctx context.Context, why *whyinfo.Why) (views []comparisonView, omitted int) {
	list, omitted := report.FetchComparisons(ctx, why.OnlyAnomalies(), a.getText)
	for _, c := range list {
		rows := slices.DeleteFunc(c.Rows(), func(row report.ComparisonRow) bool { return row.Result == "" })
		switch {
		case c.Err != nil:
			views = append(views, comparisonView{Host: c.Host, Error: c.Err.Error()})
		case len(rows) > 0:
			views = append(views, comparisonView{Host: c.Host, At: c.At, Rows: rows, Lines: c.ErrorLines()})
		}
	}
	return views, omitted
}

// evidence is what the overview shows of a failure or an anomaly.
type evidence struct {
	subject  subject
	findings []string // of an anomaly
	logLine  string
	isFinal  bool // another request would have the same result
}

// subject identifies what evidence belongs to. It is zero if an update has neither failed nor is held by an anomaly.
type subject struct {
	revision  int64
	isAnomaly bool
}

func (f *watchedSet) subject() subject {
	switch why := f.input.Why; {
	case why == nil:
	case isHeldByAnomaly(f.input.DaemonSet, why):
		return subject{revision: why.Rollout.Revision, isAnomaly: true}
	case why.Failure != nil:
		return subject{revision: why.Failure.Revision}
	}
	return subject{}
}

// refreshEvidence requests the evidence of a daemon set in the background, because its host may not respond.
func (w *watcher) refreshEvidence(ctx context.Context, f *watchedSet) {
	wanted, why := f.subject(), f.input.Why
	if f.evidence.subject != wanted {
		f.evidence = evidence{subject: wanted}
	}
	if wanted == (subject{}) || f.evidence.isFinal || f.awaitsEvidence {
		return
	}
	f.awaitsEvidence = true
	go func() {
		found := w.api.fetchEvidence(ctx, wanted, why)
		w.do(ctx, func() {
			f.awaitsEvidence = false
			if f.evidence.subject == wanted {
				f.evidence = found
			}
		})
	}()
}

// fetchEvidence ignores errors: the overview is useful without evidence, and the page of the DaemonSet shows them.
func (a API) fetchEvidence(ctx context.Context, of subject, why *whyinfo.Why) evidence {
	if !of.isAnomaly {
		view := a.describeFailure(ctx, "", why)
		return evidence{subject: of, logLine: lastLine(view.Log), isFinal: view.LogError == ""}
	}
	list, _ := report.FetchComparisons(ctx, why, a.getText)
	for _, c := range list {
		if findings := c.HoldingFindings(); len(findings) > 0 {
			return evidence{subject: of, findings: findings, logLine: lastLine(strings.Join(c.ErrorLines(), "\n"))}
		}
	}
	return evidence{subject: of}
}

// maxLineLength limits a log line in the overview, in characters.
const maxLineLength = 300

func lastLine(log string) string {
	line := []rune(strings.TrimSpace(log[strings.LastIndexByte(log, '\n')+1:]))
	if len(line) > maxLineLength {
		return string(line[:maxLineLength]) + "…"
	}
	return string(line)
}
