package report

import (
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// ManyHosts is the number of hosts above which a line for each host no longer fits on a screen.
const ManyHosts = 40

// HostGroup holds the hosts that have the same state and reason for a daemon set.
type HostGroup struct {
	First whyinfo.Host // represents the group
	Names []string
	// Overrides are the numbers of the hosts' overrides in ascending order; 0 stands for no override.
	Overrides []int
}

// OverrideText returns the overrides of the group's hosts, such as "2 (role=db)" or "none, 1, 2". It adds a remark if their pods were
// created for other labels.
func (g *HostGroup) OverrideText() string {
	if len(g.Overrides) == 1 {
		return OverrideText(g.First)
	}
	names := make([]string, len(g.Overrides))
	for i, n := range g.Overrides {
		names[i] = overrideNumber(n)
	}
	return daemonset.Named(names) + labelsRemark(g.First)
}

// GroupHosts groups hosts by state and reason. Groups with a problem come first, then the largest groups.
func GroupHosts(hosts []whyinfo.Host) []*HostGroup {
	type key struct {
		placed, current, labelsChanged bool
		state, reason                  string
	}
	groups, found := []*HostGroup{}, map[key]*HostGroup{}
	for _, h := range hosts {
		k := key{h.Placed, h.Current, h.LabelsChanged, h.State, ReasonOf(h)}
		if !h.Placed {
			k.reason = h.By
		}
		g := found[k]
		if g == nil {
			g = &HostGroup{First: h}
			found[k], groups = g, append(groups, g)
		}
		g.Names = append(g.Names, h.Host)
		if i, listed := slices.BinarySearch(g.Overrides, h.Override); !listed {
			g.Overrides = slices.Insert(g.Overrides, i, h.Override)
		}
		if since := h.Since; since != nil && since.Before(g.First.Since) {
			g.First.Since = since
		}
	}
	slices.SortStableFunc(groups, func(a, b *HostGroup) int {
		if x, y := HasProblem(a.First), HasProblem(b.First); x != y {
			if x {
				return -1
			}
			return 1
		}
		return len(b.Names) - len(a.Names)
	})
	return groups
}
