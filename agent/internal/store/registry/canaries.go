package registry

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file chooses the hosts of a first wave that is a number of hosts.

// update is the change of a stored DaemonSet to another revision.
type update struct {
	from    *appsv1.DaemonSet
	entries []string // the ConfigMaps and Secrets with other contents, as in revisionmeta.Contents
}

// chooseCanaries returns the hosts of the first wave, sorted. previous are the canaries so far, and u is nil if the revision stays.
func (m *Manager) chooseCanaries(ds *appsv1.DaemonSet, previous []string, u *update) []string {
	atLowRisk := m.hostsAtLowRisk(m.entryOf(ds))
	candidates := m.rankHosts(m.entryOf(ds), previous, atLowRisk)
	var chosen []*corev1.Node
	add := func(wanted func(*corev1.Node) bool) bool {
		for _, name := range candidates {
			node := m.cachedNode(name)
			isChosen := slices.ContainsFunc(chosen, func(n *corev1.Node) bool { return n.Name == name })
			isSelectable := node != nil && node.Labels[corev1.LabelHostname] == name
			if isSelectable && !isChosen && wanted(node) && daemonset.Place(ds, node).ShouldRun {
				chosen = append(chosen, node)
				return true
			}
		}
		return false
	}
	for _, group := range append(u.groupsToTry(ds), func(node *corev1.Node) bool { return atLowRisk[node.Name] }) {
		if !slices.ContainsFunc(chosen, group) {
			add(group)
		}
	}
	anyHost := func(*corev1.Node) bool { return true }
	for _, group := range m.architecturesToTry(ds, u) {
		n := len(chosen)
		if !slices.ContainsFunc(chosen, group) && add(group) && add(anyHost) { // a host must be left for the canaries to protect
			n++
		}
		chosen = chosen[:n]
	}
	for len(chosen) < protect.CanaryCount(ds.Annotations) {
		if !add(anyHost) {
			break
		}
	}
	names := make([]string, len(chosen))
	for i, node := range chosen {
		names[i] = node.Name
	}
	slices.Sort(names)
	return names
}

// cachedNode returns a Node as its host sees it, without the taint of an unreachable host; nil if it is unknown.
func (m *Manager) cachedNode(name string) *corev1.Node {
	object, known := m.Cache.Get(nodes.Resource, "", name)
	if !known {
		return nil
	}
	return nodes.ForPlacement(object.(*corev1.Node))
}

// rankHosts returns all hosts, the best canary first. d is nil for a new DaemonSet. A canary of an unfinished update stays, even with a
// broken pod: otherwise each correction would risk another host.
func (m *Manager) rankHosts(d *specs.Entry, previous []string, atLowRisk map[string]bool) []string {
	healthy, silent := map[string]bool{}, map[string]bool{}
	stays := false
	if d != nil {
		for _, s := range m.progress.StatusesOf(d) {
			healthy[s.Node] = s.Available && !s.Unstable
			silent[s.Node] = s.Silent != ""
		}
		stays = m.keepsDefaults(d)
	}
	penalties := map[string]int{}
	names := slices.Clone(m.hosts.MemberNames())
	for _, name := range names {
		n, wasCanary := m.hosts.Nodes[name], slices.Contains(previous, name)
		isReachable := name == m.Node.Name || (m.hosts.Members[name].Alive && !silent[name])
		for _, merit := range []bool{
			isReachable, atLowRisk[name], wasCanary && stays, healthy[name], n != nil && !n.Ephemeral, n != nil && !n.Door, wasCanary,
		} {
			penalties[name] *= 2
			if !merit {
				penalties[name]++
			}
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(penalties[a]-penalties[b], cmp.Compare(a, b)) })
	return names
}

// hostsAtLowRisk returns the hosts of a protected DaemonSet that are better canaries than a healthy host: those whose pod is failing, if at
// most one other pod works, and otherwise the host on which the last revision has failed.
func (m *Manager) hostsAtLowRisk(d *specs.Entry) map[string]bool {
	if d == nil || !protect.IsOn(d.Object.Annotations) {
		return nil
	}
	down, working := map[string]bool{}, map[string]bool{}
	for _, s := range m.progress.StatusesOf(d) {
		switch {
		case s.Silent != "", !s.HasPod, !s.Placed:
		case s.Ready && !s.Trial.Health.Has(trial.Failing):
			working[s.Node] = true
		default:
			down[s.Node] = true
		}
	}
	needsDownHost := len(working) <= 1 && len(down) > 0
	switch f := d.Failure(); {
	case f != nil && (down[f.Host] || (working[f.Host] && !needsDownHost)):
		return map[string]bool{f.Host: true}
	case needsDownHost:
		return down
	}
	return nil
}

// groupsToTry returns the groups of hosts for which the update is another change than for the rest. Each needs a canary of its own.
func (u *update) groupsToTry(ds *appsv1.DaemonSet) (groups []func(*corev1.Node) bool) {
	if u == nil {
		return nil
	}
	was, is := &u.from.Spec.Template, &ds.Spec.Template
	set, earlier := overrides.Of(is), overrides.Of(was)
	hadPod := func(node *corev1.Node) bool { return daemonset.Place(u.from, node).ShouldRun }
	withOverride := func(i int) func(*corev1.Node) bool {
		return func(node *corev1.Node) bool { return set.Match(node.Labels) == i && hadPod(node) }
	}
	if !apiequality.Semantic.DeepEqual(was.Spec, is.Spec) || u.changesConfigOf(ds.Namespace, &is.Spec) {
		groups = append(groups, withOverride(0)) // an override may hide the change
	}
	for i := 1; i <= set.Len(); i++ {
		var part corev1.PodSpec
		_ = json.Unmarshal(set.Patch(i), &part) // a stored override is valid
		if !hasOverride(earlier, set.Selector(i), set.Patch(i)) || u.changesConfigOf(ds.Namespace, &part) {
			groups = append(groups, withOverride(i))
		}
	}
	if !samePlacement(&was.Spec, &is.Spec) {
		groups = append(groups, func(node *corev1.Node) bool { return !hadPod(node) })
	}
	return groups
}

// architecturesToTry returns a group for each processor architecture, with its reachable hosts that get another image. An image has a
// separate program for each architecture, and may lack one.
func (m *Manager) architecturesToTry(ds *appsv1.DaemonSet, u *update) (groups []func(*corev1.Node) bool) {
	if u == nil {
		return nil
	}
	architectures := sets.New[string]()
	for _, name := range m.hosts.MemberNames() {
		if node := m.NodeObject(name); node != nil {
			architectures.Insert(node.Labels[corev1.LabelArchStable])
		}
	}
	if architectures.Delete("").Len() < 2 {
		return nil
	}
	before, after := imagesByHost(&u.from.Spec.Template), imagesByHost(&ds.Spec.Template)
	for _, architecture := range sets.List(architectures) {
		groups = append(groups, func(node *corev1.Node) bool {
			isReachable := node.Name == m.Node.Name || m.hosts.Members[node.Name].Alive
			return isReachable && node.Labels[corev1.LabelArchStable] == architecture && !before(node).IsSuperset(after(node))
		})
	}
	return groups
}

// imagesByHost returns a function for the images that a template gives a host. It renders each override once.
func imagesByHost(template *corev1.PodTemplateSpec) func(*corev1.Node) sets.Set[string] {
	set, known := overrides.Of(template), map[int]sets.Set[string]{}
	return func(node *corev1.Node) sets.Set[string] {
		i := set.Match(node.Labels)
		if known[i] == nil {
			known[i] = sets.New[string]()
			for _, image := range podspec.Images(cmp.Or(overrides.Spec(template, i), &template.Spec)) {
				known[i].Insert(image.Reference)
			}
		}
		return known[i]
	}
}

func (u *update) changesConfigOf(namespace string, spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(manifest.PodConfigRefs(namespace, spec), func(ref manifest.Ref) bool {
		return slices.Contains(u.entries, revisionmeta.EntryOf(ref.Kind, ref.Name))
	})
}

func hasOverride(set *overrides.Set, selector string, patch []byte) bool {
	for i := 1; i <= set.Len(); i++ {
		if set.Selector(i) == selector && bytes.Equal(set.Patch(i), patch) {
			return true
		}
	}
	return false
}

func samePlacement(a, b *corev1.PodSpec) bool {
	return podspec.SamePlacement(a, b) && apiequality.Semantic.DeepEqual(a.OS, b.OS)
}

// needsOtherCanaries reports whether the first wave waits for canaries that are gone and never began the update, and other hosts can take
// their place. A canary that began stays, because the update may be why it is gone.
func (m *Manager) needsOtherCanaries(d *specs.Entry, canaries []string) bool {
	if stage := d.Common.Stage; protect.CanaryCount(d.Object.Annotations) == 0 || !d.Stage.Untried || stage.OpenWave() != 1 || stage.Failed {
		return false
	}
	for _, s := range m.progress.StatusesOf(d) {
		if !slices.Contains(canaries, s.Node) {
			continue
		}
		node := m.cachedNode(s.Node)
		hasRevision := s.Revision == specs.CurrentRevision(d.Revisions)
		hasNewPod := hasRevision && (d.Update.Kind != revisionmeta.Restart || s.Tag == d.Common.Version().Tag)
		began := s.Updating || hasNewPod
		if node != nil && daemonset.Place(d.Object, node).ShouldRun && (began || !d.Common.Excluded(s.Node)) {
			return false
		}
	}
	return !slices.Equal(m.chooseCanaries(d.Object, canaries, nil), canaries)
}
