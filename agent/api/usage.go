package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/statusof"
)

// `kubectl top` reads the group metrics.k8s.io. Hosts measure only on request. Usage needs two samples, so a host that was not queried
// recently is queried twice.

const (
	// usageTimeout bounds a query of the whole fleet; hosts that have not responded by then are omitted.
	usageTimeout = 20 * time.Second
	// maxParallelUsage bounds the hosts queried in parallel. With more hosts, connections are not reused: each idle one needs about 50 kB.
	maxParallelUsage = 64
)

// ErrNotMeasured reports that the first measurement is still running; clients retry after a second.
var ErrNotMeasured = newErrNotMeasured()

func newErrNotMeasured() error {
	err := apierrors.NewServiceUnavailable("metrics not available yet")
	err.ErrStatus.Details = &metav1.StatusDetails{RetryAfterSeconds: 1}
	return err
}

// fleetUsage measures nodes and pods, here and on other hosts.
type fleetUsage struct {
	*hostClient
	backend Backend
}

// serve responds with the usage of nodes or pods in the whole fleet. A forwarded request covers only this host.
func (u *fleetUsage) serve(w http.ResponseWriter, c *call) error {
	sel, err := c.usageSelection()
	if err != nil {
		return err
	}
	hosts := u.hostsFor(sel)
	if c.user.forwardedBy != "" {
		hosts = slices.DeleteFunc(hosts, func(host string) bool { return host != u.node })
	}
	found, failed, err := u.measure(c, sel, hosts)
	switch {
	case err != nil:
		return err
	case c.verb == verbGet && len(found) == 1:
		return c.writeObject(w, http.StatusOK, found[0])
	case c.verb == verbGet && len(failed) > 0:
		return apierrors.NewServiceUnavailable("cannot get metrics from " + failedHostsText(failed))
	case c.verb == verbGet && len(hosts) == 0:
		return apierrors.NewNotFound(corev1.Resource(c.resource.Name), c.name)
	case c.verb == verbGet: // the pod is not running
		return apierrors.NewNotFound(c.resource.GroupResource(), c.name)
	case len(failed) > 0:
		response.Warn(w, []string{"cannot get metrics from " + failedHostsText(failed)})
	}
	return c.writeList(w, metav1.ListMeta{}, slices.Values(found))
}

// usageSelection returns the selected nodes or pods of the request.
func (c *call) usageSelection() (cache.Selection, error) {
	if c.verb == verbGet {
		return newSelection(c.resource, c.namespace, "", "metadata.name="+fields.EscapeValue(c.name))
	}
	_, sel, err := c.listOptions()
	return sel, err
}

// hostsFor returns the hosts to query: the selected nodes, or the hosts of the selected pods.
func (u *fleetUsage) hostsFor(sel cache.Selection) []string {
	sel.Resource = corev1.Resource(sel.Resource.Resource)
	var hosts []string
	for obj := range cache.IterObjects(u.cache.Snapshot(sel.Resource).SelectEntries(sel)) {
		if pod, ok := obj.(*corev1.Pod); ok {
			hosts = append(hosts, pod.Spec.NodeName)
		} else {
			hosts = append(hosts, obj.GetName())
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// failedHost is a host whose query failed.
type failedHost struct {
	host string
	err  error
}

// failedHostsText formats the names of the failed hosts and the first error.
func failedHostsText(failed []failedHost) string {
	var hosts []string
	for _, f := range failed {
		hosts = append(hosts, f.host)
	}
	return fmt.Sprintf("%s: %v", daemonset.Named(hosts), failed[0].err)
}

// measure queries the hosts, and retries while their first measurement is pending. For a forwarded request it returns ErrNotMeasured
// instead, and the forwarding host retries.
func (u *fleetUsage) measure(c *call, sel cache.Selection, hosts []string) (found []cache.Object, failed []failedHost, err error) {
	ctx, cancel := context.WithTimeout(c.Context(), usageTimeout)
	defer cancel()
	asking := *c
	asking.Request = c.WithContext(ctx)
	for len(hosts) > 0 {
		again := time.After(time.Second)
		answers := u.measureOnce(&asking, sel, hosts)
		var begun []string
		for i, host := range hosts {
			switch a := answers[i]; {
			case a.err == nil:
				found = append(found, a.objects...)
			case a.isPending() && c.user.forwardedBy != "":
				return nil, nil, a.err
			case a.isPending() && ctx.Err() == nil:
				begun = append(begun, host)
			default:
				failed = append(failed, failedHost{host, a.err})
			}
		}
		hosts = begun
		if len(hosts) > 0 {
			select {
			case <-again:
			case <-ctx.Done():
			}
		}
	}
	cache.SortObjects(found)
	return found, failed, nil
}

// hostUsage is one host's response.
type hostUsage struct {
	objects []cache.Object
	err     error
}

// isPending reports whether the host's first measurement is still running.
func (f hostUsage) isPending() bool {
	_, delay := apierrors.SuggestsClientDelay(f.err)
	return delay
}

// measureOnce queries every host once.
func (u *fleetUsage) measureOnce(c *call, sel cache.Selection, hosts []string) []hostUsage {
	answers := make([]hostUsage, len(hosts))
	var group errgroup.Group
	group.SetLimit(maxParallelUsage)
	for i, host := range hosts {
		group.Go(func() error {
			if host == u.node {
				answers[i] = u.measureLocal(c, sel)
			} else {
				answers[i] = u.measureRemote(c, sel, host, len(hosts) > maxParallelUsage)
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in the answers
	return answers
}

func (u *fleetUsage) measureLocal(c *call, sel cache.Selection) hostUsage {
	measured, err := u.backend.Usage(c.Context(), c.resource.Kind)
	var selected []cache.Object
	for _, obj := range measured {
		if sel.Matches(obj) {
			obj.GetObjectKind().SetGroupVersionKind(c.resource.GroupVersionKind())
			selected = append(selected, obj)
		}
	}
	return hostUsage{selected, err}
}

// measureRemote queries another host, unless the fleet has lost contact with it.
func (u *fleetUsage) measureRemote(c *call, sel cache.Selection, host string, once bool) hostUsage {
	if node, ok := u.cache.Get(corev1.Resource("nodes"), "", host); ok {
		if ready := statusof.Node(node.(*corev1.Node), corev1.NodeReady); ready.Status == corev1.ConditionUnknown {
			why := "cannot be reached: " + condition.WithoutHost(host, ready.Message)
			return hostUsage{err: &unreachableError{node: host, reason: why, code: http.StatusServiceUnavailable}}
		}
	}
	path := "/apis/" + c.resource.GroupVersion.String() + "/"
	if sel.Namespace != "" {
		path += "namespaces/" + sel.Namespace + "/"
	}
	answer, err := u.do(c, host, hostRequest{
		method: http.MethodGet, path: path + c.resource.Name, timeout: remoteReadTimeout, closeAfter: once,
		query: url.Values{"labelSelector": {sel.Labels.String()}, "fieldSelector": {sel.Fields.String()}},
	})
	if err != nil {
		return hostUsage{err: err}
	}
	objects, err := decodeUsage(answer, c.resource.Kind)
	return hostUsage{objects, err}
}

// decodeUsage reads another host's list.
func decodeUsage(answer []byte, kind string) (objects []cache.Object, err error) {
	if kind == "NodeMetrics" {
		var l metricsv1beta1.NodeMetricsList
		err = json.Unmarshal(answer, &l)
		for i := range l.Items {
			objects = append(objects, &l.Items[i])
		}
		return objects, err
	}
	var l metricsv1beta1.PodMetricsList
	err = json.Unmarshal(answer, &l)
	for i := range l.Items {
		objects = append(objects, &l.Items[i])
	}
	return objects, err
}
