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
	"github.com/picketd/picket/agent/daemonset"
)

// maxAtRiskQueries bounds the hosts queried for images at risk, because users may poll the fleet's status every few seconds.
const maxAtRiskQueries = 20

// listImages lists the images that DaemonSets run and that hosts have prepared, or only the images at risk. Running images are known from
// the statuses; prepared images are queried from the hosts.
func (s *Server) listImages(w http.ResponseWriter, c *call) error {
	release, err := s.acquireSlot(w, c)
	if err != nil {
		return err
	}
	defer release()
	var images []daemonset.FleetImage
	switch {
	case c.URL.Path == pathReady:
		images, err = s.fetchReadyImages(c, s.node, false)
	case c.URL.Query().Has("atRisk"):
		images, err = s.listImagesAtRisk(c)
	default:
		images, err = s.listAllImages(w, c)
	}
	if err == nil {
		response.JSON(w, http.StatusOK, images)
	}
	return err
}

func (s *Server) listAllImages(w http.ResponseWriter, c *call) ([]daemonset.FleetImage, error) {
	images, err := s.images.Images(c.Context())
	if err != nil {
		return nil, err
	}
	var hosts []string
	for _, node := range s.cache.List(corev1.Resource("nodes"), "", nil, nil) {
		hosts = append(hosts, node.GetName())
	}
	ready, failed := s.collectReadyImages(c, hosts)
	if len(failed) > 0 {
		response.Warn(w, []string{"which images are prepared there is not known: " + failedHostsText(failed)})
	}
	images = daemonset.AddPrepared(images, ready)
	daemonset.AddReceived(images, ready)
	return images, nil
}

// listImagesAtRisk reports an image only if other hosts that need it have confirmed that they do not have it.
func (s *Server) listImagesAtRisk(c *call) ([]daemonset.FleetImage, error) {
	none := []daemonset.FleetImage{}
	if !s.hosts.isDoor() { // only doors may query other hosts
		return none, nil
	}
	images, err := s.images.ImagesAtRisk(c.Context())
	if err != nil {
		return nil, err
	}
	var hosts []string
	most := maxAtRiskQueries / max(len(images), 1)
	images = slices.DeleteFunc(images, func(i daemonset.FleetImage) bool {
		needing := s.sampleHostsNeeding(i, most)
		hosts = append(hosts, needing...)
		return len(needing) == 0
	})
	slices.Sort(hosts)
	ready, failed := s.collectReadyImages(c, slices.Compact(hosts))
	if len(failed) > 0 {
		return none, nil
	}
	return slices.DeleteFunc(daemonset.AddPrepared(images, ready), func(i daemonset.FleetImage) bool { return i.Registry == "" || len(i.Prepared) > 0 }), nil
}

// sampleHostsNeeding returns random hosts that should run an image but do not. Unreachable hosts are excluded by their taint.
func (s *Server) sampleHostsNeeding(image daemonset.FleetImage, most int) (hosts []string) {
	nodes := s.cache.List(corev1.Resource("nodes"), "", nil, nil)
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	for _, name := range image.DaemonSets {
		namespace, name, _ := strings.Cut(name, "/")
		o, _ := s.cache.Get(appsv1.Resource("daemonsets"), namespace, name)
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
func (s *Server) collectReadyImages(c *call, hosts []string) (ready []daemonset.FleetImage, failed []failedHost) {
	ctx, cancel := context.WithTimeout(c.Context(), usageTimeout)
	defer cancel()
	asking := *c
	asking.Request = c.WithContext(ctx)
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxParallelUsage)
	for _, host := range hosts {
		group.Go(func() error {
			images, err := s.fetchReadyImages(&asking, host, len(hosts) > maxParallelUsage)
			mu.Lock()
			defer mu.Unlock()
			if ready = append(ready, images...); err != nil {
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
// not count as prepared images. Earlier releases lack the path or the parameter.
func (s *Server) fetchReadyImages(c *call, host string, once bool) (list []daemonset.FleetImage, err error) {
	query := url.Values{}
	if c.URL.Query().Has("received") {
		query.Set("received", "true")
	}
	if host != s.node {
		answer, err := s.hosts.do(c, host, hostRequest{method: http.MethodGet, path: pathReady, query: query, timeout: remoteReadTimeout, closeAfter: once})
		if err == nil {
			err = json.Unmarshal(answer, &list)
		}
		return list, err
	}
	ready, err := s.images.ImagesReady(c.Context())
	for digest, name := range ready {
		list = append(list, daemonset.FleetImage{Reference: name, Digest: digest, DaemonSets: []string{}, Prepared: []string{host}})
	}
	if len(query) > 0 {
		list = append(list, s.images.ImagesReceived()...)
	}
	return list, err
}
