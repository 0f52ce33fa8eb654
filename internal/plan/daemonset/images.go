package daemonset

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// ConditionImages is True when all tags of a DaemonSet's current revision have a digest that needs no further lookup.
const ConditionImages appsv1.DaemonSetConditionType = reasons.ImagesResolved

// ImagesOf returns the images of a DaemonSet's current revision, and of earlier revisions that hosts still run. digests maps revision and
// reference to the digest. An image that several overrides use has several entries, see MergeImages.
func ImagesOf(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, digests map[string]map[string]string, statuses []Status) (list []whyinfo.FleetImage) {
	for i, r := range history {
		template, err := Template(r)
		if err != nil {
			continue
		}
		hash := RevisionHash(r)
		running, lacking := hostsByOverride(hash, statuses)
		for n := range overrides.Of(template).Len() + 1 {
			if i < len(history)-1 && len(running[n])+len(lacking[n]) == 0 {
				continue
			}
			for _, ref := range podspec.ImageReferences(cmp.Or(overrides.Spec(template, n), &corev1.PodSpec{})) {
				_, digest, _ := strings.Cut(ref, "@")
				list = append(list, whyinfo.FleetImage{
					Reference: ref, Digest: cmp.Or(digest, digests[hash][ref]), DaemonSets: []string{ds.Namespace + "/" + ds.Name},
					Running: slices.Clone(running[n]), Lacking: slices.Clone(lacking[n]),
				})
			}
		}
	}
	return list
}

// hostsByOverride returns the hosts that run a pod of a revision, and those whose pod of that revision lacks an image.
func hostsByOverride(revision string, statuses []Status) (running, lacking map[int][]string) {
	running, lacking = map[int][]string{}, map[int][]string{}
	for _, s := range statuses {
		switch n := int(s.Override); {
		case !s.HasPod || s.Revision != revision:
			// The host has no pod of this revision.
		case s.Code == CodeErrImagePull, s.Code == CodeImagePullBackOff, s.Code == CodeErrImageNeverPull:
			lacking[n] = append(lacking[n], s.Node)
		case s.Phase == corev1.PodRunning:
			running[n] = append(running[n], s.Node)
		}
	}
	return running, lacking
}

// MergeImages joins the entries of equal images, and sorts them.
func MergeImages(list []whyinfo.FleetImage) []whyinfo.FleetImage {
	slices.SortStableFunc(list, func(a, b whyinfo.FleetImage) int {
		return cmp.Or(cmp.Compare(a.Reference, b.Reference), cmp.Compare(a.Digest, b.Digest))
	})
	merged := []whyinfo.FleetImage{}
	for _, i := range list {
		n := len(merged)
		if n > 0 && merged[n-1].Reference == i.Reference && merged[n-1].Digest == i.Digest {
			last := &merged[n-1]
			last.DaemonSets = sortedUnion(last.DaemonSets, i.DaemonSets)
			last.Running = sortedUnion(last.Running, i.Running)
			last.Lacking = sortedUnion(last.Lacking, i.Lacking)
			continue
		}
		merged = append(merged, i)
	}
	return merged
}

// HasOneOfSeveral reports whether a DaemonSet is to run on several hosts, and its current revision may run on one.
func HasOneOfSeveral(s appsv1.DaemonSetStatus) bool {
	return s.DesiredNumberScheduled > 1 && min(s.UpdatedNumberScheduled, s.NumberReady) < 2
}

// AddPrepared merges the images that hosts have already pulled, each with its digest, into the list.
func AddPrepared(list, prepared []whyinfo.FleetImage) []whyinfo.FleetImage {
	hosts := map[string][]string{} // by digest and reference
	for _, p := range prepared {
		if len(p.Prepared) > 0 {
			key := p.Digest + " " + p.Reference
			hosts[key] = append(hosts[key], p.Prepared...)
		}
	}
	for _, key := range slices.Backward(sortedKeys(hosts)) { // names with a tag first
		digest, reference, _ := strings.Cut(key, " ")
		found := false
		for n := range list {
			i := &list[n]
			if i.Matches(reference, digest) {
				found = true
				i.Prepared = append(i.Prepared, hosts[key]...)
			}
		}
		if !found {
			list = append(list, whyinfo.FleetImage{Reference: reference, Digest: digest, DaemonSets: []string{}, Prepared: hosts[key]})
		}
	}
	for n := range list {
		i := &list[n]
		runs := map[string]bool{}
		for _, host := range i.Running {
			runs[host] = true
		}
		i.Prepared = slices.DeleteFunc(sortedUnion(i.Prepared, nil), func(host string) bool { return runs[host] })
	}
	return MergeImages(list)
}

// AddReceived adds the download sources in received to the matching images of the list.
func AddReceived(list, received []whyinfo.FleetImage) {
	for n := range list {
		i := &list[n]
		for _, r := range received {
			if i.Matches(r.Reference, r.Digest) {
				i.Received = append(i.Received, r.Received...)
			}
		}
		slices.SortFunc(i.Received, func(a, b whyinfo.ReceivedImage) int { return cmp.Compare(a.Host, b.Host) })
	}
}

func sortedUnion(a, b []string) []string {
	all := append(a, b...)
	slices.Sort(all)
	return slices.Compact(all)
}
