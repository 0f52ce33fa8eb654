package endpoints

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
)

func TestConditions(t *testing.T) {
	withTestFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.run("web", onHostNetwork)
		f.run("other", onHostNetwork)
		f.setService("web", webService)
		f.wantEndpoints("10.1.0.0 10.1.0.1 10.1.0.2 10.1.0.3 10.1.0.4 web=80")

		f.setNode("h0", "east")
		f.report(1, "web", unready)
		f.report(2, "web", func(s *daemonset.Status) { s.Ready, s.Terminating = false, true })
		f.setHost(3, "unreachable")
		f.report(4, "web", func(s *daemonset.Status) { s.Ready, s.Phase = false, corev1.PodFailed })
		f.wantSlices("h0 10.1.0.0 [80] ready serving east", "h1 10.1.0.1 [80]", "h2 10.1.0.2 [80] serving terminating", "h3 10.1.0.3 [80]")
		f.wantEndpoints("10.1.0.0 (10.1.0.1) (10.1.0.3) web=80")

		f.setService("web", strings.Replace(webService, "{", "{publishNotReadyAddresses: true, ", 1))
		f.others.RemoveHost("h0")
		f.wantSlices("h1 10.1.0.1 [80] ready", "h2 10.1.0.2 [80] ready serving terminating", "h3 10.1.0.3 [80] ready")
		f.wantEndpoints("10.1.0.1 10.1.0.2 10.1.0.3 web=80")

		f.cache.Delete(resourceServices, "default", "web")
		if len(f.slices("")) > 0 || f.endpoints("web") != nil {
			t.Error("a deleted Service still has endpoints")
		}
	})
}

func TestStoredPodsAndNamedPorts(t *testing.T) {
	withTestFleet(t, 3, func(_ *testing.T, f *testFleet) {
		f.run("web", onHostNetwork)
		f.setService("web", webService)
		f.setPod("self", "old", onPodNetwork, "10.88.0.2")
		f.wantEndpoints("10.1.0.0 10.1.0.1 10.1.0.2 10.88.0.2 web=80")

		f.setDaemonSet("web", strings.Replace(onHostNetwork, "80", "81", 1))
		f.report(1, "web", func(*daemonset.Status) {})
		f.setDaemonSet("web", strings.Replace(onHostNetwork, "http", "renamed", 1))
		f.report(2, "web", func(*daemonset.Status) {})
		f.setPod("self", "surge", `{hostname: mine, subdomain: web, containers: [{name: c}],
			initContainers: [{name: s, restartPolicy: Always, ports: [{name: http, containerPort: 81}]}]}`, "10.88.0.3")
		f.setPod("h0", "bare", onHostNetwork, "10.1.0.0")
		f.wantSlices("h0 10.1.0.0 [80] ready serving", "h0 10.1.0.0 [80] ready serving", "h1 10.1.0.1 [81] ready serving", "h2 10.1.0.2 [] ready serving",
			"self 10.88.0.2 [80] ready serving", "self 10.88.0.3 [81] ready serving mine")

		f.cache.Delete(pods.Resource, "default", "old")
		f.cache.Delete(pods.Resource, "default", "bare")
		f.wantEndpoints("10.1.0.0 web=80 10.1.0.1 10.88.0.3 web=81")
	})
}

func TestAnAddressNeverMeansAnotherPod(t *testing.T) {
	withTestFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.run("web", onPodNetwork)
		f.setService("web", webService)
		f.setPod("self", "own", onPodNetwork, "10.88.0.7")
		f.wantSlices("omitted 2", "self 10.88.0.7 [80] ready serving")
		f.wantEndpoints("10.88.0.7 web=80")

		f.setNode("h0", "", "10.244.0.0/24")
		f.setNode("h1", "", "10.244.1.0/24") // its pod is older than its range
		f.report(0, "web", at("10.244.0.2"))
		f.wantSlices("h0 10.244.0.2 [80] ready serving", "omitted 1", "self 10.88.0.7 [80] ready serving")

		f.report(1, "web", at("10.244.1.2"))
		f.setPod("self", "own", onPodNetwork, "10.244.0.2")
		f.wantSlices("h1 10.244.1.2 [80] ready serving", "omitted 1", "self 10.244.0.2 [80] ready serving")

		f.cache.Delete(pods.Resource, "default", "own")
		f.wantSlices("h0 10.244.0.2 [80] ready serving", "h1 10.244.1.2 [80] ready serving")
		if n := len(f.slices("")); n != 2 {
			t.Errorf("%d slices, want one for each host", n)
		}
	})
}

func TestIPFamilies(t *testing.T) {
	withTestFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.setNode("h0", "", "10.244.0.0/24", "fd00::/64")
		f.setDaemonSet("web", onPodNetwork)
		f.report(0, "web", at("10.244.0.2", "fd00::2"))
		const v4, v6 = "h0 10.244.0.2 [80] ready serving", "h0 fd00::2 [80] ready serving"
		for _, tt := range []struct {
			spec, endpoints string
			slices          []string
		}{
			{"clusterIP: None", "10.244.0.2", []string{v4, v6}},
			{"clusterIP: 10.96.0.5", "10.244.0.2", []string{v4}},
			{"clusterIP: None, ipFamilies: [IPv6]", "fd00::2", []string{v6}},
			{"clusterIP: None, ipFamilies: [IPv6, IPv4]", "fd00::2", []string{v4, v6}},
		} {
			f.setService("web", strings.Replace(webService, "clusterIP: None", tt.spec, 1))
			f.wantSlices(tt.slices...)
			f.wantEndpoints(tt.endpoints + " web=80")
			for _, slice := range f.slices("") {
				if (slice.AddressType == discoveryv1.AddressTypeIPv6) != strings.Contains(slice.Endpoints[0].Addresses[0], ":") {
					t.Errorf("%s: a slice of type %s has %v", tt.spec, slice.AddressType, slice.Endpoints[0].Addresses)
				}
			}
		}
	})
}

func TestKindsOfServices(t *testing.T) {
	withTestFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.run("web", onHostNetwork)
		f.setService("web", `{clusterIP: None, selector: {app: web}, trafficDistribution: PreferSameNode}`)
		f.setService("nobody", `{clusterIP: None, selector: {app: nobody}}`)
		f.setService("manual", `{clusterIP: None}`)
		f.setService("alias", `{type: ExternalName, externalName: example.com, selector: {app: web}}`)
		f.setService("kubernetes", `{clusterIP: 10.96.0.1, ports: [{name: https, port: 443}]}`)
		f.wantSlices("h0 10.1.0.0 [] ready serving", "self 10.87.0.1 [9749] ready serving")
		f.wantEndpoints("10.1.0.0")
		for selector, want := range map[string]int{"": 3, "team=a": 3, "!" + corev1.IsHeadlessService: 1, discoveryv1.LabelServiceName + "=nobody": 1} {
			if got := len(f.slices(selector)); got != want {
				t.Errorf("%q selects %d slices, want %d", selector, got, want)
			}
		}
		if f.endpoints("manual") != nil || f.endpoints("alias") != nil || f.endpoints("nobody").Labels["team"] != "a" {
			t.Error("only Services with a selector must have Endpoints, with their labels")
		}
		slice := f.slices(discoveryv1.LabelServiceName + "=web")[0]
		e, pod := slice.Endpoints[0], f.cache.List(pods.Resource, "", nil, nil)[0]
		if e.TargetRef.Name != pod.GetName() || e.TargetRef.UID != pod.GetUID() || e.Hints.ForNodes[0].Name != "h0" || slice.OwnerReferences[0].UID != "web" {
			t.Errorf("wrong references: %v", slice)
		}
	})
}

func TestLargeFleet(t *testing.T) {
	withTestFleet(t, 1200, func(t *testing.T, f *testFleet) {
		f.run("web", onHostNetwork)
		f.setService("web", webService)
		versions := func() map[string]string {
			byName := map[string]string{}
			for _, slice := range f.slices("") {
				if byName[slice.Name] = slice.ResourceVersion; len(slice.Endpoints) > 40 {
					t.Errorf("slice %s has %d endpoints", slice.Name, len(slice.Endpoints))
				}
			}
			return byName
		}
		before := versions()
		f.report(7, "web", unready)
		f.report(8, "web", func(s *daemonset.Status) { s.Restarts = 1 })
		f.run("other", onHostNetwork)
		changed := versions()
		if maps.DeleteFunc(changed, func(name, version string) bool { return before[name] == version }); len(changed) != 1 {
			t.Errorf("one pod changes the slices %v", changed)
		}
		e := f.endpoints("web")
		if s := e.Subsets[0]; len(s.Addresses) != 1000 || len(s.NotReadyAddresses) > 0 || e.Annotations[corev1.EndpointsOverCapacity] != "truncated" {
			t.Errorf("%d ready and %d other addresses, annotations %v", len(s.Addresses), len(s.NotReadyAddresses), e.Annotations)
		}
		if n := f.cache.Len(pods.Resource); n > 0 {
			t.Errorf("the cache holds %d pods", n)
		}
	})
}

// A change costs nothing without a Service, before the first request, and some time after the last.
func TestEndpointsExistOnlyOnDemand(t *testing.T) {
	withTestFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.run("web", onHostNetwork)
		wantIdle := func(when string) {
			t.Helper()
			synctest.Wait()
			allocations := testing.AllocsPerRun(100, func() {
				f.others.StatusChanged(keyOf(f.history["web"][0]), "h0")
				synctest.Wait()
			})
			if n := f.cache.Len(Resource) + f.cache.Len(ResourceSlices); n > 0 || allocations > 0 {
				t.Errorf("%s: %d objects, %v allocations for a status", when, n, allocations)
			}
		}
		f.wantSlices()
		wantIdle("without Services")
		time.Sleep(2 * idleTimeout)
		f.setService("web", webService)
		wantIdle("before a request")

		f.wantSlices("h0 10.1.0.0 [80] ready serving")
		for range 4 {
			f.wantEndpoints("10.1.0.0 web=80")
			time.Sleep(idleTimeout / 2)
		}
		if f.cache.Len(ResourceSlices) != 0 || f.cache.Len(Resource) != 1 {
			t.Error("only the Endpoints must be kept")
		}
		f.report(0, "web", unready)
		f.wantSlices("h0 10.1.0.0 [80]")

		time.Sleep(2 * idleTimeout)
		wantIdle("after the last request")
		f.report(0, "web", func(*daemonset.Status) {})
		f.wantEndpoints("10.1.0.0 web=80")
	})
}

func TestKubectl(t *testing.T) {
	h := apitest.Start(t)
	f := newTestFleet(t, h.Cache, 4)
	f.run("web", onHostNetwork)
	f.run("hidden", onPodNetwork)
	f.setService("web", webService)
	f.setService("hidden", `{selector: {app: hidden}, ports: [{port: 80}]}`)
	kubectl := h.Kubectl(t, "alice", apitest.Admins)
	for _, tt := range []struct{ command, want string }{
		{"get ep web", "web 10.1.0.0:80,10.1.0.1:80,10.1.0.2:80 + 1 more..."},
		{"get endpointslices", "IPv4 80 10.1.0.3"},
		{"get endpointslice hidden-empty", "hidden-empty IPv4 <unset> <unset>"},
		{"describe service web", ":80 + 1 more..."},
		{"describe endpoints web", "Addresses: 10.1.0.0,10.1.0.1,10.1.0.2,10.1.0.3"},
		{"delete endpoints web", "endpoints are read-only"},
	} {
		result := kubectl.Try("", strings.Fields(tt.command)...)
		if got := strings.Join(strings.Fields(result.Out+" "+result.Err), " "); !strings.Contains(got, tt.want) {
			t.Errorf("%s prints %q, want %q", tt.command, got, tt.want)
		}
	}
	for path, warns := range map[string]bool{
		"/api/v1/namespaces/default/endpoints/hidden": true, "/api/v1/namespaces/default/endpoints/web": false, "/apis/discovery.k8s.io/v1/endpointslices": true,
	} {
		got := request(t, h, path).Header.Get("Warning")
		if strings.Contains(got, "Service default/hidden: pod addresses on other hosts are not listed (4)") != warns {
			t.Errorf("%s: warning %q", path, got)
		}
	}
}
