package api

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// maxAtRiskQueries bounds the hosts queried for images at risk, because users may poll the fleet's status every few seconds.
const maxAtRiskQueries = 20

// listImages lists the images that DaemonSets run and that hosts have prepared, or only the images at risk. Running images are known from
// the statuses; prepared images are queried from the hosts.
func (s *Server) listImages(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	var images []whyinfo.FleetImage
	switch {
	case c.URL.Path == route.ImagesReady:
		images, err = s.images.fetchReadyImages(c, s.node, false)
	case c.URL.Query().Has("atRisk"):
		images, err = s.images.listImagesAtRisk(c)
	default:
		images, err = s.images.listAllImages(w, c)
	}
	if err == nil {
		response.JSON(w, http.StatusOK, images)
	}
	return err
}

func (f *fleetImages) listAllImages(w http.ResponseWriter, c *call) ([]whyinfo.FleetImage, error) {
	images, err := f.local.Images(c.Context())
	if err != nil {
		return nil, err
	}
	var hosts []string
	for _, node := range f.cache.List(corev1.Resource("nodes"), "", nil, nil) {
		hosts = append(hosts, node.GetName())
	}
	ready, failed := f.collectReadyImages(c, hosts)
	if len(failed) > 0 {
		response.Warn(w, []string{"cannot list the prepared images of " + failedHostsText(failed)})
	}
	images = daemonset.AddPrepared(images, ready)
	daemonset.AddReceived(images, ready)
	return images, nil
}

// listImagesAtRisk reports an image only if other hosts that need it have confirmed that they do not have it.
func (f *fleetImages) listImagesAtRisk(c *call) ([]whyinfo.FleetImage, error) {
	none := []whyinfo.FleetImage{}
	if !f.isDoor() { // only doors may query other hosts
		return none, nil
	}
	images, err := f.local.ImagesAtRisk(c.Context())
	if err != nil {
		return nil, err
	}
	var hosts []string
	most := maxAtRiskQueries / max(len(images), 1)
	images = slices.DeleteFunc(images, func(i whyinfo.FleetImage) bool {
		needing := f.sampleHostsNeeding(i, most)
		hosts = append(hosts, needing...)
		return len(needing) == 0
	})
	slices.Sort(hosts)
	ready, failed := f.collectReadyImages(c, slices.Compact(hosts))
	if len(failed) > 0 {
		return none, nil
	}
	return slices.DeleteFunc(daemonset.AddPrepared(images, ready), func(i whyinfo.FleetImage) bool { return i.Registry == "" || len(i.Prepared) > 0 }), nil
}

// sampleHostsNeeding returns random hosts that should run an image but do not. Unreachable hosts are excluded by their taint.
func (f *fleetImages) sampleHostsNeeding(image whyinfo.FleetImage, most int) (hosts []string) {
	nodes := f.cache.List(corev1.Resource("nodes"), "", nil, nil)
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	for _, name := range image.DaemonSets {
		namespace, name, _ := strings.Cut(name, "/")
		o, _ := f.cache.Get(appsv1.Resource("daemonsets"), namespace, name)
		ds, ok := o.(*appsv1.DaemonSet)
		if !ok {
			continue // the DaemonSet was just deleted
		}
		for _, node := range nodes {
			if n, ok := node.(*corev1.Node); ok && len(hosts) < most && !slices.Contains(image.Running, n.Name) && daemonset.Place(ds, n).ShouldRun {
				hosts = append(hosts, n.Name)
			}
		}
	}
	return hosts
}

// collectReadyImages queries hosts for the images that they have and no container uses.
func (f *fleetImages) collectReadyImages(c *call, hosts []string) (ready []whyinfo.FleetImage, failed []failedHost) {
	ctx, cancel := context.WithTimeout(c.Context(), usageTimeout)
	defer cancel()
	asking := *c
	asking.Request = c.WithContext(ctx)
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxParallelUsage)
	for _, host := range hosts {
		group.Go(func() error {
			images, err := f.fetchReadyImages(&asking, host, len(hosts) > maxParallelUsage)
			mu.Lock()
			defer mu.Unlock()
			ready = append(ready, images...)
			if err != nil {
				failed = append(failed, failedHost{host, err})
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in failed
	slices.SortFunc(failed, func(a, b failedHost) int { return strings.Compare(a.host, b.host) })
	return ready, failed
}

// fetchReadyImages queries one host. With the query parameter "received", the result also has entries with download statistics, which do
// not count as prepared images.
func (f *fleetImages) fetchReadyImages(c *call, host string, once bool) (list []whyinfo.FleetImage, err error) {
	query := url.Values{}
	if c.URL.Query().Has("received") {
		query.Set("received", "true")
	}
	if host != f.node {
		answer, err := f.do(c, host, hostRequest{method: http.MethodGet, path: route.ImagesReady, query: query, timeout: remoteReadTimeout, closeAfter: once})
		if err == nil {
			err = json.Unmarshal(answer, &list)
		}
		return list, err
	}
	ready, err := f.local.ImagesReady(c.Context())
	for digest, name := range ready {
		list = append(list, whyinfo.FleetImage{Reference: name, Digest: digest, DaemonSets: []string{}, Prepared: []string{host}})
	}
	if len(query) > 0 {
		list = append(list, f.local.ImagesReceived()...)
	}
	return list, err
}
