package endpoints

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// testFleet is a fleet as the host "self" sees it. The other hosts are h0, h1 and so on, at 10.1.0.0, 10.1.0.1 and so on.
type testFleet struct {
	t        testing.TB
	cache    *cache.Cache
	others   *others.Pods
	statuses sync.Map
	history  map[string][]*appsv1.ControllerRevision
	latest   map[string]string // the revision of each DaemonSet
	hosts    int
}

func (f *testFleet) Get(node, unit string) (cluster.Status, bool) {
	body, _ := f.statuses.Load(node + " " + unit)
	b, ok := body.([]byte)
	return cluster.Status{Body: b}, ok
}

func newTestFleet(t testing.TB, cache *cache.Cache, hosts int) *testFleet {
	f := &testFleet{t: t, cache: cache, hosts: hosts, history: map[string][]*appsv1.ControllerRevision{}, latest: map[string]string{}}
	f.others = others.New(cache, f, slog.New(slog.DiscardHandler))
	Supply(Config{Cache: cache, Others: f.others, Node: "self", PodAPI: netip.MustParseAddrPort("10.87.0.1:9749"), AwaitFleet: func() {}})
	for i := range hosts {
		f.setHost(i, "")
		f.setNode(hostName(i), "")
	}
	return f
}

func withTestFleet(t *testing.T, hosts int, test func(t *testing.T, f *testFleet)) {
	simtest.Run(t, func(t *testing.T) { test(t, newTestFleet(t, api.NewCache(apitest.Versions(1)), hosts)) })
}

func hostName(i int) string { return fmt.Sprint("h", i) }

func (f *testFleet) setHost(i int, unreachable string) {
	f.others.SetHost(&others.Host{Name: hostName(i), Address: fmt.Sprintf("10.1.%d.%d", i>>8, i&255), Unreachable: unreachable})
}

func (f *testFleet) setNode(name, zone string, ranges ...string) {
	f.cache.Set(nodes.Resource, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone}}, Spec: corev1.NodeSpec{PodCIDRs: ranges},
	})
}

func (f *testFleet) decode(text string, into any) {
	f.t.Helper()
	if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
		f.t.Fatal(err)
	}
}

const (
	onHostNetwork = `{hostNetwork: true, containers: [{name: c, image: i, ports: [{name: http, containerPort: 80}]}]}`
	onPodNetwork  = `{containers: [{name: c, image: i, ports: [{name: http, containerPort: 80}]}]}`
	webService    = `{clusterIP: None, selector: {app: web}, ports: [{name: web, port: 1, targetPort: http}]}`
)

// setDaemonSet adds a revision, whose pods have the label app=name.
func (f *testFleet) setDaemonSet(name, podSpec string) {
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}}
	f.decode(fmt.Sprintf(`{selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: %s}}`, name, podSpec), &ds.Spec)
	manifest.Default(ds)
	revision := daemonset.NextHistory(nil, ds, nil)[0]
	f.history[name], f.latest[name] = append(f.history[name], revision), daemonset.RevisionHash(revision)
	f.others.SetDaemonSet(ds, f.history[name])
}

// run adds a DaemonSet with a ready pod on every other host.
func (f *testFleet) run(name, podSpec string) {
	f.setDaemonSet(name, podSpec)
	for i := range f.hosts {
		f.report(i, name, func(*daemonset.Status) {})
	}
}

// report sends the status of a ready pod of the latest revision, with changes.
func (f *testFleet) report(host int, name string, change func(*daemonset.Status)) {
	s := daemonset.Status{
		Placed: true, HasPod: true, Ready: true, Phase: corev1.PodRunning, Created: time.Now(), Since: time.Now(), ReadyContainers: 1,
		Revision: f.latest[name], PodUID: daemonset.UID("Pod", hostName(host), name, 0), PodIPs: [2]netip.Addr{netip.MustParseAddr("10.88.0.7")},
	}
	change(&s)
	f.statuses.Store(hostName(host)+" default/"+name, s.Encode())
	f.others.StatusChanged(types.NamespacedName{Namespace: "default", Name: name}, hostName(host))
}

func unready(s *daemonset.Status) { s.Ready, s.ReadyContainers = false, 0 }

func at(addresses ...string) func(*daemonset.Status) {
	return func(s *daemonset.Status) {
		for i, address := range addresses {
			s.PodIPs[i] = netip.MustParseAddr(address)
		}
	}
}

// setPod stores a ready pod with the label app=web, like those of this host and the bare pods of other hosts.
func (f *testFleet) setPod(host, name, spec, address string) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": "web"}}}
	f.decode(spec, &pod.Spec)
	manifest.DefaultPod(pod)
	pod.Spec.NodeName = host
	f.decode(fmt.Sprintf(`{phase: Running, podIPs: [{ip: %s}], conditions: [{type: Ready, status: "True"}]}`, address), &pod.Status)
	f.cache.Set(pods.Resource, pod)
}

func (f *testFleet) setService(name, spec string) {
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name), Labels: map[string]string{"team": "a"}}}
	f.decode(spec, &svc.Spec)
	manifest.Default(svc)
	f.cache.Set(resourceServices, svc)
}

func (f *testFleet) slices(selector string) (list []*discoveryv1.EndpointSlice) {
	synctest.Wait()
	parsed, err := labels.Parse(selector)
	if err != nil {
		f.t.Fatal(err)
	}
	for _, o := range f.cache.List(ResourceSlices, "", parsed, nil) {
		list = append(list, o.(*discoveryv1.EndpointSlice))
	}
	return list
}

func (f *testFleet) endpoints(name string) *corev1.Endpoints {
	synctest.Wait()
	o, _ := f.cache.Get(Resource, "default", name)
	e, _ := o.(*corev1.Endpoints)
	return e
}

func markIf(is bool, mark string) string {
	if is {
		return " " + mark
	}
	return ""
}

// wantSlices compares the endpoints in all slices, each as "HOST ADDRESS [PORTS] CONDITIONS", and the number of omitted addresses.
func (f *testFleet) wantSlices(want ...string) {
	f.t.Helper()
	var got []string
	for _, slice := range f.slices("") {
		var ports []int32
		for _, p := range slice.Ports {
			ports = append(ports, *p.Port)
		}
		for _, e := range slice.Endpoints {
			c := e.Conditions
			got = append(got, fmt.Sprint(*e.NodeName, " ", e.Addresses[0], " ", ports, markIf(*c.Ready, "ready"), markIf(*c.Serving, "serving"),
				markIf(*c.Terminating, "terminating"), markIf(e.Zone != nil, ptr.Deref(e.Zone, "")), markIf(e.Hostname != nil, ptr.Deref(e.Hostname, ""))))
		}
		if count, ok := slice.Annotations[api.AnnotationOmittedAddresses]; ok {
			got = append(got, "omitted "+count)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		f.t.Errorf("the slices have\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// wantEndpoints compares the Endpoints of the Service web. Addresses that are not ready are in parentheses.
func (f *testFleet) wantEndpoints(want string) {
	f.t.Helper()
	var got []string
	for _, subset := range f.endpoints("web").Subsets {
		for _, a := range subset.Addresses {
			got = append(got, a.IP)
		}
		for _, a := range subset.NotReadyAddresses {
			got = append(got, "("+a.IP+")")
		}
		for _, p := range subset.Ports {
			got = append(got, fmt.Sprint(p.Name, "=", p.Port))
		}
	}
	if strings.Join(got, " ") != want {
		f.t.Errorf("the Endpoints have %q, want %q", strings.Join(got, " "), want)
	}
}
