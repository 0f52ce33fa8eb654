package podranges

import (
	"slices"

	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
)

// Restore returns the write that restores the PodRange of a host from a backup; the write is empty if there is nothing to do. If another
// host has got the range since, the usual rule for conflicts decides, as if the range were assigned now.
func Restore(h *hosts.Manager, name string, o backup.Object, options backup.Options) (w cluster.Write, _ backup.Outcome, err error) {
	if err := o.Verify(); err != nil {
		return w, "", err
	}
	saved, err := nodes.ReadPodRange(o.Body)
	if err != nil {
		return w, "", err
	}
	for _, text := range saved.Strings() {
		if _, err := manifest.ParsePodRange(text); err != nil {
			return w, "", err
		}
	}
	n, outcome := h.Nodes[name], backup.Restored
	if n == nil {
		n = &nodes.Node{Name: name}
	}
	switch current := n.Range.Prefixes(); {
	case len(saved.CIDRs) == 0 || slices.Equal(current, saved.CIDRs):
		return w, backup.Unchanged, nil
	case len(current) > 0 && !options.Replace:
		return w, backup.Kept, nil
	case len(current) > 0:
		outcome = backup.Replaced
	}
	next := successor(h, n, saved.CIDRs, "a backup was restored")
	next.Manual, next.Moves, next.Ephemeral, next.Unreplaced = saved.Manual, saved.Moves, saved.Ephemeral, saved.Unreplaced
	w, err = next.Write(name, o.Author, isReachable(h, name))
	return w, outcome, err
}
