package kubectlcmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// These keys record in shown that a wait has printed a comparison: with any anomaly, and with an anomaly that can hold the update.
const (
	anomalyKey        = "comparison with an anomaly"
	holdingAnomalyKey = "comparison with an anomaly that can hold"
)

// printAnomaly shows old pods beside new pods at the first anomaly of an update, and again if only a later one holds the update.
func (f *follower) printAnomaly(ctx context.Context, out io.Writer, why *whyinfo.Why) {
	isHeld := report.IsHeldByAnomaly(why)
	hasAnomaly := slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Anomaly })
	isNews := isHeld || (hasAnomaly && !f.shown.has(anomalyKey))
	if !isNews || f.shown.has(holdingAnomalyKey) {
		return
	}

	list, omitted := f.fetchComparisons(ctx, why.OnlyAnomalies())
	if ctx.Err() != nil {
		return // the wait has ended, and its error has the comparison
	}

	f.shown.add(anomalyKey)
	if isHeld || slices.ContainsFunc(list, canHold) {
		f.shown.add(holdingAnomalyKey)
	}
	if len(list) > 0 {
		fmt.Fprintln(out, report.DescribeComparisons(list, omitted))
	}
}

func canHold(c report.Comparison) bool { return len(c.HoldingFindings()) > 0 }
