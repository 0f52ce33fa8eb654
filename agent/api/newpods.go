package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/placement"
	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// A bare pod is stored only on its host, so no single host can guarantee that its name is unique. Three things keep a repeated request from
// running the pod twice: all doors consider the hosts in the same order, a door asks the likely hosts whether they have the pod, and a door
// repeats a request that got no response only to the same host.

// PodHosts describes the other hosts to the door that creates a pod on one of them, and the reverse.
type PodHosts interface {
	// StatusOf returns the status that a host reports for a DaemonSet; zero if there is none.
	StatusOf(node string, ds *appsv1.DaemonSet) daemonset.Status
	// RecentWrites returns the versions of the recently written objects that a pod uses.
	RecentWrites(pod *corev1.Pod) []string
	// AwaitWrites waits until this host has the RecentWrites of another host. The error names an object that has not arrived.
	AwaitWrites(ctx context.Context, versions []string) error
}

const (
	// maxHostsAsked bounds the hosts that are asked whether they have a pod, and askTimeout the wait for their responses.
	maxHostsAsked = 8
	askTimeout    = time.Second
	// unansweredFor is how long a pod's name stays bound to a host that may have the pod; maxUnanswered bounds the number of such names.
	unansweredFor = 10 * time.Minute
	maxUnanswered = 1024
)

// podCreator creates bare pods, on this host or on another.
type podCreator struct {
	*hostClient

	mu      sync.Mutex
	pending map[cache.Key]pendingPod
}

// pendingPod is a pod that is being created, or that may exist on its host although it is not in the cache.
type pendingPod struct {
	pod     *corev1.Pod // with its host and its defaults
	expires time.Time   // zero while the request runs
}

// create creates a pod, and first selects its host if it has none. local creates the pod on this host.
func (p *podCreator) create(w http.ResponseWriter, c *call, pod *corev1.Pod, local func() (cache.Object, error)) (cache.Object, error) {
	if c.user.forwardedBy != "" && pod.Spec.NodeName == p.node {
		return local()
	}
	if pod.Spec.NodeName == "" && !p.isDoor() {
		return nil, apierrors.NewForbidden(c.resource.GroupResource(), pod.Name,
			fmt.Errorf("%s is a plain host and cannot select a host for a pod%s", p.node, p.describe.doorAdvice(c.user, p.isUnreachable)))
	}
	if account, ok := p.cache.Get(corev1.Resource("serviceaccounts"), pod.Namespace, podspec.Account(&pod.Spec)); ok && len(pod.Spec.ImagePullSecrets) == 0 {
		pod.Spec.ImagePullSecrets = slices.Clone(account.(*corev1.ServiceAccount).ImagePullSecrets)
	}
	if p.isDoor() && !c.dryRun {
		p.cache.Snapshot(c.resource.GroupResource()) // starts the history, so that a watch can begin at the new pod's resourceVersion
	}
	likely, previous, err := p.reserve(c, pod)
	if err != nil {
		return nil, err
	}
	next := previous // a failure does not disprove that an earlier request created the pod
	defer func() { p.release(pod, next) }()
	if host := p.findOn(c, pod, likely); host != "" {
		exists := apierrors.NewAlreadyExists(c.resource.GroupResource(), pod.Name)
		exists.ErrStatus.Message += ", according to the host " + host
		return nil, exists
	}
	if p.remoteHost(pod) == "" {
		return local()
	}
	if err := p.prepareRemote(c, pod); err != nil {
		return nil, err
	}
	written, err := p.createRemote(w, c, pod)
	u, unanswered := errors.AsType[*unreachableError](err)
	switch {
	case c.dryRun:
	case p.isCached(cache.Key{Namespace: pod.Namespace, Name: pod.Name}):
		next = time.Time{}
	case unanswered, err == nil, apierrors.IsAlreadyExists(err):
		next = time.Now().Add(unansweredFor)
	}
	if unanswered {
		return nil, response.Errorf(u.code, metav1.StatusReasonServiceUnavailable,
			"pod %s may or may not have been created on %s, which %s; repeat the request with the name %[1]s and nodeName %[2]s", pod.Name, u.node, u.reason)
	}
	return written, err
}

// reserve sets the pod's host and marks its name as pending. It returns the other hosts that an earlier request would most likely have
// selected, and the expiry of an earlier request's binding to a host.
func (p *podCreator) reserve(c *call, pod *corev1.Pod) (likely []string, previous time.Time, err error) {
	p.pruneBindings()
	p.mu.Lock()
	defer p.mu.Unlock()
	key := cache.Key{Namespace: pod.Namespace, Name: pod.Name}
	earlier, repeated := p.pending[key]
	switch {
	case p.isCached(key):
		return nil, previous, apierrors.NewAlreadyExists(c.resource.GroupResource(), pod.Name)
	case repeated && earlier.expires.IsZero():
		return nil, previous, errRetry(fmt.Errorf("another request is creating pod %s", pod.Name))
	case repeated && pod.Spec.NodeName == "":
		pod.Spec.NodeName = earlier.pod.Spec.NodeName
	case repeated && pod.Spec.NodeName != earlier.pod.Spec.NodeName:
		return nil, previous, apierrors.NewConflict(c.resource.GroupResource(), pod.Name,
			fmt.Errorf("an earlier request may have created this pod on %s: use another name", earlier.pod.Spec.NodeName))
	}
	defaulted := pod.DeepCopy()
	manifest.DefaultPod(defaulted)
	ordered := placement.Order(pod, p.hostNames())
	if pod.Spec.NodeName == "" {
		pod.Spec.NodeName, likely, err = p.placementFleet().Select(defaulted, ordered)
		if err != nil {
			return nil, previous, apierrors.NewForbidden(c.resource.GroupResource(), pod.Name, err)
		}
	}
	defaulted.Spec.NodeName = pod.Spec.NodeName
	p.pending[key] = pendingPod{pod: defaulted}
	return append(likely, ordered...), earlier.expires, nil
}

// pruneBindings unbinds the names that have expired, whose pod is in the cache, or whose host has left the fleet.
func (p *podCreator) pruneBindings() {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.pending, func(key cache.Key, e pendingPod) bool {
		return !e.expires.IsZero() && (time.Now().After(e.expires) || p.isCached(key) || p.nodeNamed(e.pod.Spec.NodeName) == nil)
	})
}

// release ends a request. If expires is not zero, the pod's name stays bound to its host until then.
func (p *podCreator) release(pod *corev1.Pod, expires time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := cache.Key{Namespace: pod.Namespace, Name: pod.Name}
	if expires.IsZero() || len(p.pending) > maxUnanswered {
		delete(p.pending, key)
	} else {
		p.pending[key] = pendingPod{pod: p.pending[key].pod, expires: expires}
	}
}

func (p *podCreator) isCached(pod cache.Key) bool {
	_, cached := p.cache.Get(corev1.Resource("pods"), pod.Namespace, pod.Name)
	return cached
}

func (p *podCreator) nodeNamed(name string) *corev1.Node {
	obj, _ := p.cache.Get(corev1.Resource("nodes"), "", name)
	node, _ := obj.(*corev1.Node)
	return node
}

// hostNames lists the hosts without building their Nodes.
func (p *podCreator) hostNames() (names []string) {
	p.cache.Snapshot(corev1.Resource("nodes")).Ascend("", cache.Key{}, func(e cache.Entry) bool {
		names = append(names, e.GetName())
		return true
	})
	return names
}

// placementFleet returns the fleet as this host knows it. The caller holds the lock while it uses the result.
func (p *podCreator) placementFleet() placement.Fleet {
	barePods := sync.OnceValue(p.barePodsByHost)
	daemonSets := sync.OnceValue(func() []cache.Object { return p.cache.Stored(appsv1.Resource("daemonsets")) })
	rendered := variantPods{}
	return placement.Fleet{
		Node: p.nodeNamed,
		Pods: func(node *corev1.Node) []*corev1.Pod {
			pods := barePods()[node.Name]
			for _, obj := range daemonSets() {
				if ds := obj.(*appsv1.DaemonSet); daemonset.Place(ds, node).ShouldRun {
					pods = append(pods, rendered.get(ds, overrideOn(p.podHosts, ds, node)))
				}
			}
			return pods
		},
	}
}

// overrideOn returns the override of a host's pod if that has the current template, and otherwise the override of its next pod.
func overrideOn(hosts PodHosts, ds *appsv1.DaemonSet, node *corev1.Node) int {
	set := overrides.Of(&ds.Spec.Template)
	if set.Len() > 0 && hosts != nil {
		if s := hosts.StatusOf(node.Name, ds); s.HasPod && s.Updated {
			return int(s.Override)
		}
	}
	return set.Match(node.Labels)
}

// variantPods has the defaulted pods of DaemonSets by override.
type variantPods map[*appsv1.DaemonSet]map[int]*corev1.Pod

func (v variantPods) get(ds *appsv1.DaemonSet, override int) *corev1.Pod {
	if v[ds] == nil {
		v[ds] = map[int]*corev1.Pod{}
	}
	if v[ds][override] == nil {
		spec := cmp.Or(overrides.Spec(&ds.Spec.Template, override), &ds.Spec.Template.Spec)
		v[ds][override] = &corev1.Pod{Spec: *spec.DeepCopy()}
		manifest.DefaultPod(v[ds][override])
	}
	return v[ds][override]
}

// barePodsByHost returns the bare pods that are pending or have not ended. Terminating pods do not count, because a new pod cannot wait
// for them: it would be rejected.
func (p *podCreator) barePodsByHost() map[string][]*corev1.Pod {
	all := map[cache.Key]*corev1.Pod{}
	for key, e := range p.pending {
		all[key] = e.pod
	}
	for _, obj := range p.cache.Stored(corev1.Resource("pods")) {
		all[cache.Key{Namespace: obj.GetNamespace(), Name: obj.GetName()}] = obj.(*corev1.Pod)
	}
	byHost := map[string][]*corev1.Pod{}
	for _, pod := range all {
		ended := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if !ended && pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) == nil {
			byHost[pod.Spec.NodeName] = append(byHost[pod.Spec.NodeName], pod)
		}
	}
	return byHost
}

// findOn asks the first reachable hosts whether they have a pod of this name, because their reports may not have arrived yet. It returns
// one that does; "" if there is none.
func (p *podCreator) findOn(c *call, pod *corev1.Pod, hosts []string) string {
	if p.fleet == nil || !p.isDoor() || c.nameGenerated {
		return ""
	}
	var (
		asked []string
		group sync.WaitGroup
		found atomic.Value
	)
	for _, host := range hosts {
		if host == p.node || host == pod.Spec.NodeName || slices.Contains(asked, host) || p.isUnreachable(host) {
			continue
		}
		group.Go(func() {
			if _, err := p.do(c, host, hostRequest{method: http.MethodGet, path: podPath(c), timeout: askTimeout}); err == nil {
				found.Store(host)
			}
		})
		asked = append(asked, host)
		if len(asked) == maxHostsAsked {
			break
		}
	}
	group.Wait()
	host, _ := found.Load().(string)
	return host
}

// prepareRemote checks that a pod can be sent to its host, and vouches for it. A dry run gets no voucher, because the host could use
// it to read the Secrets of a pod that never runs.
func (p *podCreator) prepareRemote(c *call, pod *corev1.Pod) error {
	node := pod.Spec.NodeName
	if p.nodeNamed(node) == nil {
		return errInvalid(c, pod.Name, field.ErrorList{field.NotFound(field.NewPath("spec", "nodeName"), node)})
	}
	_, err := p.transportTo(c, node)
	if u, ok := errors.AsType[*unreachableError](err); ok {
		return u.forPod(pod.Name)
	}
	if err != nil || p.vouch == nil || c.dryRun {
		return err
	}
	return p.vouch(node, pod)
}

// createRemote creates a pod on another host and waits until it is in the cache.
func (p *podCreator) createRemote(w http.ResponseWriter, c *call, pod *corev1.Pod) (cache.Object, error) {
	node, query := pod.Spec.NodeName, c.URL.Query()
	query.Del("force") // of a server-side apply
	q := hostRequest{method: http.MethodPost, path: "/api/v1/namespaces/" + c.namespace + "/pods", query: query, body: pod, timeout: remoteWriteTimeout}
	q.warnTo = w
	if p.podHosts != nil {
		q.needs = p.podHosts.RecentWrites(pod)
	}
	answer, err := p.do(c, node, q)
	if err != nil {
		return nil, err
	}
	written, err := decodePod(answer, pod, node)
	if err != nil || c.dryRun {
		return written, err
	}
	// The status must be that of the resourceVersion, or a watch from it would miss the changes in between.
	return p.waitForCache(c, written, func(cached cache.Object) bool { copyStatus(written, cached); return true })
}

// awaitWrites waits until this host has the objects that the forwarding door had when it accepted the request.
func (p *podCreator) awaitWrites(c *call) error {
	versions := c.Header.Values(headerNeeds)
	if c.user.forwardedBy == "" || p.podHosts == nil || len(versions) == 0 {
		return nil
	}
	if err := p.podHosts.AwaitWrites(c.Context(), versions); err != nil {
		return errRetry(err)
	}
	return nil
}

// errRetry returns an error after which clients repeat the request.
func errRetry(cause error) error {
	err := apierrors.NewServiceUnavailable(cause.Error() + "; try again")
	err.ErrStatus.Details = &metav1.StatusDetails{RetryAfterSeconds: 1}
	return err
}
