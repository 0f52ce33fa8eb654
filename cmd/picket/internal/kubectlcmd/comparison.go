package kubectlcmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// anomalyKey records in shown that the comparison with an anomaly that can hold was printed.
const anomalyKey = "comparison with an anomaly"

// comparisonPrinter shows old pods beside new pods: at the end of the first soak of a rollout, and at its first anomaly.
type comparisonPrinter struct {
	out   io.Writer
	shown *shown
	fetch func(*whyinfo.Why) (list []report.Comparison, omitted int)

	soaking                 *whyinfo.Why // the last state in which a host compared its pods
	shownSoak, shownAnomaly bool
}

func (p *comparisonPrinter) print(why *whyinfo.Why) {
	switch {
	case p.shown.has(anomalyKey):
	case report.IsHeldByAnomaly(why):
		p.shown.add(anomalyKey)
		p.show(why)
	case p.shownAnomaly:
	case slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Anomaly }):
		p.shownAnomaly = true
		if slices.ContainsFunc(p.show(why), canHold) {
			p.shown.add(anomalyKey)
		}
	case p.shownSoak:
	case p.hasSoakEnded(why):
		p.shownSoak = true
		p.show(p.soaking)
	case slices.ContainsFunc(why.Hosts, isSoaking):
		p.soaking = why
	}
}

// hasSoakEnded reports whether a pod that was compared has passed its soak.
func (p *comparisonPrinter) hasSoakEnded(why *whyinfo.Why) bool {
	if p.soaking == nil || why.Rollout.RevisionHash != p.soaking.Rollout.RevisionHash {
		return false
	}
	before := p.soaking.Hosts[slices.IndexFunc(p.soaking.Hosts, isSoaking)]
	i := slices.IndexFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Host == before.Host })
	if i < 0 {
		return true // a brief answer omits the hosts that are up to date
	}
	now := why.Hosts[i]
	return now.Pod == before.Pod && now.State == reasons.Available && !now.Compared
}

// show also lists the hosts whose soak was too short for a result, as not compared.
func (p *comparisonPrinter) show(why *whyinfo.Why) []report.Comparison {
	list, omitted := p.fetch(why)
	if len(list) > 0 {
		fmt.Fprintln(p.out, report.DescribeComparisons(list, omitted))
	}
	return list
}

func canHold(c report.Comparison) bool { return len(c.HoldingFindings()) > 0 }

func isSoaking(h whyinfo.Host) bool { return h.Compared && h.State == reasons.Available }
