package podranges

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// CheckClusterCIDR returns an error if an object is a new ClusterCIDR that the fleet cannot use.
func CheckClusterCIDR(h *hosts.Manager, object manifest.Object) error {
	c, ok := object.(*clustercidr.ClusterCIDR)
	if !ok {
		return nil
	}
	if _, exists := h.Cache.Get(clustercidr.Resource, "", c.Name); exists { // its spec is immutable
		return nil
	}
	for _, prefix := range c.Prefixes() {
		path := field.NewPath("spec", "ipv6")
		if prefix.Addr().Is4() {
			path = field.NewPath("spec", "ipv4")
		}
		if err := checkUnreserved(h, path, prefix); err != nil {
			return apierrors.NewInvalid(clustercidr.GroupVersion.WithKind(clustercidr.Kind).GroupKind(), c.Name, field.ErrorList{err})
		}
	}
	return nil
}

func checkUnreserved(h *hosts.Manager, path *field.Path, block netip.Prefix) *field.Error {
	for _, r := range reservations(h.Env, members(h)...) {
		if r.block.Overlaps(block) {
			return field.Invalid(path, block.String(), "overlaps "+r.what+": choose another range")
		}
	}
	return nil
}

// NodeWrites returns the writes for the change of spec.podCIDR or spec.podCIDRs in a client's write of a Node; none if there is no change.
// The API lets only admins make such a change.
func NodeWrites(h *hosts.Manager, w cache.Write, spec corev1.NodeSpec) ([]cluster.Write, error) {
	n := h.NodeEntry(w.Name)
	texts, path := requested(spec, n.Range.Strings())
	if slices.Equal(texts, n.Range.Strings()) {
		return nil, nil
	}
	l := newLedger(h)
	blocks, invalid := parseRanges(path, texts)
	if invalid == nil && len(texts) > 0 && spec.PodCIDR != texts[0] && spec.PodCIDR != "" && !slices.Contains(n.Range.Strings(), spec.PodCIDR) {
		invalid = field.Invalid(path, texts, "must begin with spec.podCIDR")
	}
	if invalid == nil {
		invalid = l.checkChange(h, path, n, blocks)
	}
	if invalid != nil {
		return nil, apierrors.NewInvalid(schema.GroupKind{Kind: manifest.KindNode}, w.Name, field.ErrorList{invalid})
	}
	next := successor(h, n, blocks, w.Author+" changed it")
	next.Manual, next.Moves = true, 0
	return l.writesFor(h, w.Name, next, w.Author)
}

// Preview returns the PodRange that a successful dry run of a Node's write would result in.
func Preview(current *nodes.PodRange, spec corev1.NodeSpec) *nodes.PodRange {
	texts, path := requested(spec, current.Strings())
	blocks, _ := parseRanges(path, texts) // NodeWrites has checked them
	return &nodes.PodRange{CIDRs: blocks}
}

// requested returns the ranges that a Node's spec asks for, and the field that does so. A client may change either field alone. As in
// Kubernetes, a spec has no range only if both fields are empty.
func requested(spec corev1.NodeSpec, current []string) ([]string, *field.Path) {
	switch single := field.NewPath("spec", "podCIDR"); {
	case spec.PodCIDR == "", len(spec.PodCIDRs) > 0 && !slices.Equal(spec.PodCIDRs, current):
		return spec.PodCIDRs, field.NewPath("spec", "podCIDRs")
	case len(spec.PodCIDRs) == 0:
		return []string{spec.PodCIDR}, single
	default:
		return append([]string{spec.PodCIDR}, current[1:]...), single
	}
}

func parseRanges(path *field.Path, texts []string) (blocks []netip.Prefix, _ *field.Error) {
	for _, text := range texts {
		block, err := manifest.ParsePodRange(text)
		if err != nil {
			return nil, field.Invalid(path, text, err.Error())
		}
		if slices.ContainsFunc(blocks, func(b netip.Prefix) bool { return b.Addr().Is4() == block.Addr().Is4() }) {
			return nil, field.Invalid(path, text, "is a second range of its IP family; to replace spec.podCIDRs, patch with --type=merge")
		}
		blocks = append(blocks, block)
	}
	return blocks, nil
}

// checkChange checks the new ranges of a host. The removal of a range is rejected while a ClusterCIDR contains it, so that a Node manifest
// without the field cannot renumber a host by accident.
func (l *ledger) checkChange(h *hosts.Manager, path *field.Path, n *nodes.Node, blocks []netip.Prefix) *field.Error {
	for _, was := range n.Range.Prefixes() {
		kept := slices.ContainsFunc(blocks, func(b netip.Prefix) bool { return b.Addr().Is4() == was.Addr().Is4() })
		if pool := poolOf(l.pools, was); pool != nil && !kept {
			return field.Forbidden(path, fmt.Sprintf("cannot remove %s while it is part of ClusterCIDR %s: keep the range, or set another", was, pool.Name))
		}
	}
	for _, block := range blocks {
		if slices.Contains(n.Range.Prefixes(), block) {
			continue
		}
		if err := checkUnreserved(h, path, block); err != nil {
			return err
		}
		for _, other := range h.Nodes {
			switch {
			case other == n || other.Range == nil || isIdle(h, other.Name):
			case overlapsAny(other.Range.CIDRs, block):
				return field.Invalid(path, block.String(), fmt.Sprintf("overlaps the pod range of host %s (%s): choose another range", other.Name, joinPrefixes(other.Range.CIDRs)))
			case overlapsAny(other.Range.Former, block) && mayUseFormer(h, other):
				return field.Invalid(path, block.String(), fmt.Sprintf("host %s had this range until recently, and may still use it: "+
					"choose another range, or try again later", other.Name))
			}
		}
	}
	return nil
}
