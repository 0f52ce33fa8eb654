package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// This file does what `picket image` asks for (api.Images).

// Images returns the images of all DaemonSets with the hosts that run them.
func (b *backend) Images(ctx context.Context) (list []daemonset.FleetImage, err error) {
	err = b.loop.do(ctx, func() error {
		for name, d := range b.loop.entries {
			list = append(list, b.loop.imagesOf(name, d, d.revisions)...)
		}
		return nil
	})
	return daemonset.MergeImages(list), err
}

func (l *loop) imagesOf(name types.NamespacedName, d *entry, revisions []*appsv1.ControllerRevision) []daemonset.FleetImage {
	if d.object == nil || len(revisions) == 0 {
		return nil
	}
	digests := map[string]map[string]string{}
	for _, r := range revisions {
		known := maps.Clone(l.digests.get(name).Of(daemonset.RevisionHash(r)))
		maps.DeleteFunc(known, func(_, digest string) bool { return !objects.IsDigest(digest) })
		digests[daemonset.RevisionHash(r)] = known
	}
	return daemonset.ImagesOf(d.object, revisions, digests, l.statusesOf(d))
}

// ImagesReady returns the images that this host has and no container runs, by digest with their names.
func (b *backend) ImagesReady(ctx context.Context) (map[string]string, error) {
	ready, err := b.runtime.PresentImages(ctx)
	for _, p := range ownPods(b.loop) {
		for _, c := range runningContainers(p) {
			_, digest, _ := strings.Cut(c.ImageID, "@")
			delete(ready, digest)
		}
	}
	return ready, err
}

// ImagesReceived returns how much of its images this host got from where.
func (b *backend) ImagesReceived() (list []daemonset.FleetImage) {
	for _, i := range b.runtime.ImagesReceived() {
		received := daemonset.ReceivedImage{Host: b.loop.node.Name, FromHosts: i.FromHosts, FromRegistries: i.FromRegistries}
		list = append(list, daemonset.FleetImage{Reference: i.Name, Digest: i.Digest, DaemonSets: []string{}, Received: []daemonset.ReceivedImage{received}})
	}
	return list
}

const (
	// maxAtRisk bounds the images for which ImagesAtRisk asks registries.
	maxAtRisk = 10
	// atRiskWithin is how long `picket status` waits for them.
	atRiskWithin = 5 * time.Second
)

// ImagesAtRisk returns the images that several hosts are to run, of which one does, and that no registry delivers now.
func (b *backend) ImagesAtRisk(ctx context.Context) (list []daemonset.FleetImage, err error) {
	if err := b.loop.do(ctx, func() error { list = b.loop.singleHostImages(); return nil }); err != nil {
		return nil, err
	}
	list = list[:min(len(list), maxAtRisk)]
	logins := b.allCredentials()
	ctx, cancel := context.WithTimeout(ctx, atRiskWithin)
	defer cancel()
	var asked sync.WaitGroup
	for n := range list {
		asked.Go(func() {
			i := &list[n]
			found, err := b.runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: i.Pinned(), Digest: i.Digest, Credentials: logins})
			if i.Registry = found.Warning; errors.Is(err, context.DeadlineExceeded) {
				i.Registry = fmt.Sprint("no answer within ", atRiskWithin)
			} else if err != nil {
				i.Registry = err.Error()
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(list, func(i daemonset.FleetImage) bool { return i.Registry == "" }), nil
}

// singleHostImages returns the images that only one host runs, although their DaemonSet is to run them on several. In a fleet whose DaemonSets are up to
// date it looks at no host.
func (l *loop) singleHostImages() (sole []daemonset.FleetImage) {
	for name, d := range l.entries {
		if d.object == nil || !daemonset.HasOneOfSeveral(d.object.Status) {
			continue
		}
		for _, i := range l.imagesOf(name, d, d.revisions[max(len(d.revisions)-1, 0):]) {
			if i.Digest != "" && len(i.Running) == 1 {
				sole = append(sole, i)
			}
		}
	}
	var all []daemonset.FleetImage // other revisions and DaemonSets may run them elsewhere
	for name, d := range l.entries {
		all = append(all, l.imagesOf(name, d, l.revisionsWith(name, d, sole))...)
	}
	return slices.DeleteFunc(daemonset.MergeImages(sole), func(i daemonset.FleetImage) bool {
		return slices.ContainsFunc(all, func(o daemonset.FleetImage) bool {
			return o.Digest == i.Digest && len(o.Running) > 0 && !slices.Equal(o.Running, i.Running)
		})
	})
}

// revisionsWith returns those revisions of a DaemonSet that have one of the images, by its digest.
func (l *loop) revisionsWith(name types.NamespacedName, d *entry, list []daemonset.FleetImage) (with []*appsv1.ControllerRevision) {
	for _, r := range d.revisions {
		known := slices.Collect(maps.Values(l.digests.get(name).Of(daemonset.RevisionHash(r))))
		if slices.ContainsFunc(list, func(i daemonset.FleetImage) bool {
			return slices.Contains(known, i.Digest) || bytes.Contains(r.Data.Raw, []byte(i.Digest))
		}) {
			with = append(with, r)
		}
	}
	return with
}

// ImportImages imports an archive to this host, and tells the fleet what its images are called. It returns a sentence for each image.
func (b *backend) ImportImages(ctx context.Context, archive io.Reader, size int64, author string) (done []string, err error) {
	list, err := b.runtime.ImportImage(ctx, archive, size)
	if len(list) == 0 {
		return nil, err
	}
	failed := b.loop.do(ctx, func() error { done = b.loop.recordImports(list, author); return nil })
	return done, errors.Join(err, failed)
}

// recordImports tells the other hosts which images somebody has imported here. DaemonSets whose pods wait for one of them take it at once, others when
// they are updated.
func (l *loop) recordImports(list []runtime.ImportedImage, author string) (done []string) {
	l.objects.Refresh()
	for _, image := range list {
		text := fmt.Sprintf("%s is on %s as %s", image.Name, l.node.Name, image.Digest)
		switch why := l.checkWritable(anyKey); {
		case why != nil:
			text += "; the other hosts do not hear of it: " + why.Error()
		case !l.digests.isEnabled():
			text += "; the other hosts do not hear of it before all run a release that knows this (picket status)"
		default:
			text += l.publishImport(image, author)
		}
		done = append(done, text)
	}
	for name := range l.entries {
		l.pods.ImagesChanged(name) // with policy Never, or below the level, these pods look for themselves
	}
	return done
}

func (l *loop) publishImport(image runtime.ImportedImage, author string) (text string) {
	l.writeImages(objects.Imports, 0, l.digests.get(objects.Imports).WithImport(image.Name, image.Digest, l.node.Name), author)
	var taken, later []string
	for name, d := range l.entries {
		if d.object == nil {
			continue
		}
		now, next := map[string]string{}, map[string]string{}
		known := l.digests.get(name).Of(currentRevision(d.revisions))
		for ref := range tagsOf(&d.object.Spec.Template) {
			switch {
			case runtime.NormalImage(ref) != image.Name || known[ref] == image.Digest:
			case objects.IsDigest(known[ref]):
				next[ref] = image.Digest
			default:
				now[ref] = image.Digest
			}
		}
		if len(now) > 0 {
			taken = append(taken, name.String())
			l.storeLookups(name, currentRevision(d.revisions), confirmedLookups(now))
		}
		if len(next) > 0 {
			later = append(later, fmt.Sprintf("picket rollout restart -n %s ds/%s", name.Namespace, name.Name))
			l.writeImages(name, uint64(d.object.Generation), l.digests.get(name).WithNext(next), author)
		}
	}
	slices.Sort(taken)
	slices.Sort(later)
	if len(taken) > 0 {
		text += "; it is for " + strings.Join(taken, ", ")
	}
	if len(later) > 0 {
		text += "; to run it: " + strings.Join(later, ", ")
	}
	return text
}

// ResolveImage returns the digest that a reference means now, as this host finds out. If the registry is unreachable, only an imported image
// counts: another local copy may be outdated.
func (b *backend) ResolveImage(ctx context.Context, ref string) (string, error) {
	i, err := b.runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways, Credentials: b.allCredentials()})
	if i.Warning != "" && b.loop.digests.get(objects.Imports).Latest(runtime.NormalImage(ref)) != i.Digest {
		return "", fmt.Errorf("%s; to distribute this host's copy, which may be outdated, pull %s@%s", i.Warning, ref, i.Digest)
	}
	return i.Digest, err
}

// PullImage makes an image present on this host. pulled is false if it was there.
func (b *backend) PullImage(ctx context.Context, ref, digest string) (pulled bool, err error) {
	i, err := b.runtime.EnsureImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways, Digest: digest, Credentials: b.allCredentials()})
	return i.Pulled, err
}

// allCredentials returns the logins of all DaemonSets, as far as this host has them. The runtime takes those for an image's registry.
func (b *backend) allCredentials() (all []runtime.Credential) {
	seen := map[types.NamespacedName]bool{}
	for _, ds := range listCached[*appsv1.DaemonSet](b.loop, resourceDaemonSets) {
		for _, ref := range ds.Spec.Template.Spec.ImagePullSecrets {
			if name := (types.NamespacedName{Namespace: ds.Namespace, Name: ref.Name}); !seen[name] {
				seen[name] = true
				all = append(all, pod.Credentials(configReader{b.loop.cache}, ds.Namespace, []corev1.LocalObjectReference{ref}, func(string, string) {})...)
			}
		}
	}
	return all
}
