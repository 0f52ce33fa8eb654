package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/usage"
	"github.com/picketd/picket/agent/internal/images/imageshare"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/runtime"
)

// This file implements api.Images, the backend of `picket image`.

// Images returns the images of all DaemonSets with the hosts that run them.
func (b *Backend) Images(ctx context.Context) (list []whyinfo.FleetImage, err error) {
	err = b.Loop.Do(ctx, func() error {
		for name, d := range b.Loop.Specs.Entries {
			list = append(list, b.Loop.Tags.ImagesOf(name, d, d.Revisions)...)
		}
		return nil
	})
	return daemonset.MergeImages(list), err
}

// ImagesReady returns the names of the local images that no container runs, by digest.
func (b *Backend) ImagesReady(ctx context.Context) (map[string]string, error) {
	ready, err := b.Runtime.PresentImages(ctx)
	for _, p := range core.OwnPods(b.Loop.Env) {
		for _, c := range usage.RunningContainers(p) {
			_, digest, _ := strings.Cut(c.ImageID, "@")
			delete(ready, digest)
		}
	}
	return ready, err
}

// ImagesReceived returns how many bytes of each image came from other hosts and from registries.
func (b *Backend) ImagesReceived() (list []whyinfo.FleetImage) {
	for _, i := range b.Runtime.ImagesReceived() {
		received := whyinfo.ReceivedImage{Host: b.Loop.Node.Name, FromHosts: i.FromHosts, FromRegistries: i.FromRegistries}
		list = append(list, whyinfo.FleetImage{Reference: i.Name, Digest: i.Digest, DaemonSets: []string{}, Received: []whyinfo.ReceivedImage{received}})
	}
	return list
}

const (
	// maxAtRisk limits the number of images that ImagesAtRisk looks up in registries.
	maxAtRisk = 10
	// atRiskTimeout is how long `picket status` waits for these lookups.
	atRiskTimeout = 5 * time.Second
)

// ImagesAtRisk returns the images that should run on several hosts, run on only one, and are not available from a registry.
func (b *Backend) ImagesAtRisk(ctx context.Context) (list []whyinfo.FleetImage, err error) {
	if err := b.Loop.Do(ctx, func() error { list = b.Loop.Tags.SingleHostImages(); return nil }); err != nil {
		return nil, err
	}
	list = list[:min(len(list), maxAtRisk)]
	logins := b.allCredentials()
	ctx, cancel := context.WithTimeout(ctx, atRiskTimeout)
	defer cancel()
	var asked sync.WaitGroup
	for n := range list {
		asked.Go(func() {
			i := &list[n]
			found, err := b.Runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: i.Pinned(), Digest: i.Digest, Credentials: logins})
			i.Registry = found.Warning
			if errors.Is(err, context.DeadlineExceeded) {
				i.Registry = fmt.Sprint("no response within ", atRiskTimeout)
			} else if err != nil {
				i.Registry = err.Error()
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(list, func(i whyinfo.FleetImage) bool { return i.Registry == "" }), nil
}

// ImportImages imports an archive on this host, and publishes the names of its images to the fleet. It returns a message for each image.
func (b *Backend) ImportImages(ctx context.Context, archive io.Reader, size int64, author string) (done []string, err error) {
	list, err := b.Runtime.ImportImage(ctx, archive, size)
	if len(list) > 0 {
		err = errors.Join(err, b.Loop.Do(ctx, func() error { done = b.Loop.Tags.RecordImports(list, author); return nil }))
	}
	var refusedBytes int64
	if errors.Is(err, syscall.ENOSPC) {
		refusedBytes = size
	}
	switch advice := b.Loop.Removal.CheckAfterImport(ctx, refusedBytes); {
	case advice == "":
		return done, err
	case err != nil:
		return done, fmt.Errorf("%w\n%s", err, advice)
	default:
		return append(done, "Warning: "+advice), nil
	}
}

// ResolveImage returns the current digest of a reference. If the registry is unreachable, only an imported image counts: any other local
// copy may be outdated.
func (b *Backend) ResolveImage(ctx context.Context, ref string) (string, error) {
	i, err := b.Runtime.ResolveImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways, Credentials: b.allCredentials()})
	if i.Warning != "" && b.Loop.Tags.Digests.Get(objects.Imports).Latest(runtime.NormalImage(ref)) != i.Digest {
		return "", fmt.Errorf("%s; to distribute this host's copy, which may be outdated, pull %s@%s", i.Warning, ref, i.Digest)
	}
	return i.Digest, err
}

// PullImage ensures that an image is present on this host. pulled is false if it already was.
func (b *Backend) PullImage(ctx context.Context, ref, digest string) (pulled bool, err error) {
	i, err := b.Runtime.EnsureImage(ctx, runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways, Digest: digest, Credentials: b.allCredentials()})
	return i.Pulled, err
}

// allCredentials returns the registry credentials of all DaemonSets that are available on this host. The runtime selects them by registry.
func (b *Backend) allCredentials() (all []runtime.Credential) {
	seen := map[types.NamespacedName]bool{}
	for _, ds := range core.ListCached[*appsv1.DaemonSet](b.Loop.Env, objects.ResourceDaemonSets) {
		for _, ref := range (objects.Accounts{Cache: b.Loop.Cache}).PullSecrets(ds) {
			if name := (types.NamespacedName{Namespace: ds.Namespace, Name: ref.Name}); !seen[name] {
				seen[name] = true
				all = append(all, pod.Credentials(core.ConfigReader{Cache: b.Loop.Cache}, ds.Namespace, []corev1.LocalObjectReference{ref}, func(string, string) {})...)
			}
		}
	}
	return all
}

// newImageShare returns the image exchange with other hosts. The loop, the fleet and the runtime may be created later.
func (a *Agent) newImageShare() *imageshare.Exchange {
	return imageshare.New(imageshare.Config{
		Node: a.Config.Node.Name, Log: a.Log, UploadSpeed: a.Config.imageUploadRate(),
		Hosts: func(ctx context.Context, repository string) (h imageshare.Hosts) {
			a.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
			// After an error the list of hosts is empty, and the image comes from the registry.
			roundTrips := a.Fleet.RoundTrips() // outside the loop, because there may be thousands of hosts
			_ = a.Loop.Do(ctx, func() error { h = a.Loop.Tags.ImageHosts(repository, roundTrips); return nil })
			return h
		},
		Failed:    func() map[string]time.Time { return a.Fleet.FailedHosts() },
		Ping:      func(node string) (time.Duration, error) { return a.Fleet.Membership.Ping(node) }, // only called after Join
		Transport: func(node string) (http.RoundTripper, error) { return a.Fleet.Transport(node) },
		Caller:    func(r *http.Request) (string, error) { return a.Fleet.CallerOf(r) },
		May: func(node string, repositories []string) bool {
			return fleet.Grants{Cache: a.Loop.Cache, Fleet: a.Fleet}.MayPull(node, repositories)
		},
		Blob: func(ctx context.Context, digest string) (*runtime.ImageBlob, error) {
			return a.runtime.OpenImageBlob(ctx, digest)
		},
	})
}
