package agent

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func serviceRange(name, cidrs string) string {
	return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: %s}, spec: {cidrs: [%s]}}\n", name, cidrs)
}

// serviceOf returns the manifest of a Service. spec has more fields, in YAML's flow style.
func serviceOf(name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {ports: [{name: http, port: 80}], %s}}\n", name, spec)
}

func (h *testHost) finishUpgrade() {
	h.t.Helper()
	if _, err := h.backend().RaiseFleetLevel(h.t.Context(), "tester"); err != nil {
		h.t.Fatal(err)
	}
}

// tryApply is apply for one object. It returns the error.
func (h *testHost) tryApply(text string) error {
	h.t.Helper()
	o := h.objects(text)[0]
	ref := manifest.RefOf(o)
	_, exists := h.loop.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name)
	manifest.Default(o)
	_, err := h.write(api.Write{Resource: objects.Resources[ref.Kind], Namespace: ref.Namespace, Name: ref.Name, Object: o, Create: !exists})
	return err
}

// clusterIPs returns the addresses of all Services, by name.
func (h *testHost) clusterIPs() map[string]string {
	all := map[string]string{}
	for _, o := range h.loop.Cache.List(objects.ResourceServices, "", nil, nil) {
		s := o.(*corev1.Service)
		if all[s.Name] = s.Spec.ClusterIP; len(s.Spec.ClusterIPs) > 1 {
			all[s.Name] = strings.Join(s.Spec.ClusterIPs, " ")
		}
	}
	return all
}

func (h *testHost) serviceProblem(kind corev1.NodeConditionType) string {
	return inLoop(h, func() string { return h.loop.Node.Report.Problems[kind].Message })
}

func TestServicesGetAddresses(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		rejects := func(text, want string) {
			t.Helper()
			if err := h.tryApply(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", text, err, want)
			}
		}
		h.apply(serviceOf("early", ""))
		rejects(serviceRange("a", "10.96.0.0/27"), "finish")
		h.finishUpgrade()
		rejects(serviceRange("a", "10.0.0.0/16"), "the address of host host-01")
		h.apply("---\n{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}")
		rejects(serviceRange("a", "10.244.8.0/24"), "ClusterCIDR pods")

		// The range comes last in its file.
		h.file("a.yaml", serviceOf("web", "")+serviceOf("dns", "clusterIP: 10.96.0.10")+serviceRange("a", "10.96.0.0/27"))
		h.apply(serviceOf("early", "selector: {a: b}") + serviceOf("headless", "clusterIP: None"))
		first := h.clusterIPs()
		if web := netip.MustParseAddr(first["web"]).As4(); web[3] < 16 || first["dns"] != "10.96.0.10" || first["early"] != "None" || first["headless"] != "None" {
			t.Fatalf("got %v", first)
		}
		rejects(serviceOf("other", "clusterIP: 10.96.0.10"), "service/default/dns has this address")
		rejects(serviceOf("other", "clusterIP: 10.97.0.10"), "not a usable address")
		rejects(serviceOf("other", "ipFamilyPolicy: RequireDualStack"), "no IPv6 range")
		rejects(serviceOf("web", "clusterIP: 10.96.0.11"), "may not change")
		rejects(serviceOf("early", "clusterIP: 10.96.0.11"), "may not change")
		rejects(serviceOf("kubernetes", ""), "reserved")
		rejects(strings.Replace(serviceOf("other", "type: NodePort"), "80}", "80, nodePort: 22}", 1), "must be from 30000")

		h.apply(serviceOf("web", "selector: {a: b}"))
		h.file("a.yaml", serviceOf("web", "selector: {a: c}"))
		saved := h.backup()
		if err := h.delete(objects.ResourceServices, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if h.restore(saved.Objects, backup.Options{}); !maps.Equal(h.clusterIPs(), first) {
			t.Errorf("after a replacement, a file and a restore: %v, not %v", h.clusterIPs(), first)
		}
		if err := h.delete(objects.ResourceServices, "default", "dns"); err != nil {
			t.Fatal(err)
		}
		h.apply(serviceOf("new-dns", "clusterIP: 10.96.0.10"))
		if _, told := h.restore(saved.Objects, backup.Options{}); !strings.Contains(told, "service/default/new-dns now has its address") {
			t.Errorf("the restore of an address in use: %s", told)
		}

		for i := range 14 { // the upper 16 addresses, without the last one and that of web
			h.apply(serviceOf(fmt.Sprint("s", i), ""))
		}
		rejects(serviceOf("other", ""), "no IPv4 address is free in the ranges [10.96.0.0/27]: create another ServiceCIDR")
		h.apply(serviceRange("b", `10.97.0.0/16, "fd00:96::/108"`) + serviceOf("web", "ipFamilyPolicy: PreferDualStack") + serviceOf("other", ""))
		if got := h.clusterIPs(); !strings.HasPrefix(got["web"], first["web"]+" fd00:96::") || !strings.HasPrefix(got["other"], "10.97.") {
			t.Errorf("with a second range: %v", got)
		}
		if h.apply(serviceOf("web", "ipFamilyPolicy: SingleStack")); h.clusterIPs()["web"] != first["web"] {
			t.Errorf("with one family again: %v", h.clusterIPs()["web"])
		}
	})
}

// A range starts the Service of the API, the variables and the check for a proxy. None of them restarts a container.
func TestWhatAServiceRangeTurnsOn(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		h := newTestHost(t)
		h.cfg.PodAPI.Address = "10.87.0.1"
		h.boot()
		defer func() { h.stop() }()
		h.finishUpgrade()
		h.apply(serviceOf("my-dns", "clusterIP: 10.96.0.10"))
		const noToken = "automountServiceAccountToken: false" // the token's volume would be a real mount
		h.apply(webOf("busybox:1", noToken))
		variables := func() []string {
			return slices.DeleteFunc(slices.Clone(h.fake.Config(h.running()[0].ID).Env), func(v string) bool { return !strings.HasPrefix(v, "MY_DNS_") })
		}
		h.after(5 * time.Minute)
		before := h.running()[0].ID
		if len(h.clusterIPs()) != 1 || len(variables()) > 0 || h.serviceProblem(condition.ServiceProxyMissing.Type) != "" {
			t.Fatalf("without a range: %v, %v, %q", h.clusterIPs(), variables(), h.serviceProblem(condition.ServiceProxyMissing.Type))
		}

		h.apply(serviceRange("a", "10.96.0.0/16"))
		if h.after(30 * time.Second); h.clusterIPs()["kubernetes"] != "10.87.0.1" || h.serviceProblem(condition.ServiceProxyMissing.Type) != "" {
			t.Errorf("with a new range: %v, %q", h.clusterIPs(), h.serviceProblem(condition.ServiceProxyMissing.Type))
		}
		if h.after(25 * time.Second); h.serviceProblem(condition.ServiceProxyMissing.Type) == "" || h.running()[0].ID != before {
			t.Error("the missing proxy is not reported, or the container has restarted")
		}
		h.apply(webOf("busybox:2", noToken))
		h.after(time.Minute)
		want := "MY_DNS_SERVICE_HOST=10.96.0.10 MY_DNS_SERVICE_PORT=80 MY_DNS_SERVICE_PORT_HTTP=80 MY_DNS_PORT=tcp://10.96.0.10:80 " +
			"MY_DNS_PORT_80_TCP=tcp://10.96.0.10:80 MY_DNS_PORT_80_TCP_PROTO=tcp MY_DNS_PORT_80_TCP_PORT=80 MY_DNS_PORT_80_TCP_ADDR=10.96.0.10"
		if got := strings.Join(variables(), " "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		h.apply(webOf("busybox:3", noToken+"\n      enableServiceLinks: false"))
		if h.after(time.Minute); len(variables()) > 0 {
			t.Errorf("without links: %v", variables())
		}

		h.stop()
		h.boot()
		if h.after(90 * time.Second); h.serviceProblem(condition.ServiceProxyMissing.Type) != "" {
			t.Error("the proxy has no time to reconnect")
		}
		h.after(time.Minute)
		if err := h.delete(objects.ResourceServiceCIDRs, "", "a"); err == nil || !strings.Contains(err.Error(), "service/default/my-dns") {
			t.Errorf("the deletion of a range in use: %v", err)
		}
		if err := errors.Join(h.delete(objects.ResourceServices, "default", "my-dns"), h.delete(objects.ResourceServiceCIDRs, "", "a")); err != nil {
			t.Fatal(err)
		}
		if h.after(10 * time.Second); len(h.clusterIPs()) != 0 || h.serviceProblem(condition.ServiceProxyMissing.Type) != "" {
			t.Errorf("after the deletion of the range: %v, %q", h.clusterIPs(), h.serviceProblem(condition.ServiceProxyMissing.Type))
		}
	})
}

// withServiceRange runs test with doors that have a range of Service addresses.
func withServiceRange(t *testing.T, doors int, cidr string, test func(t *testing.T, f *testFleet)) {
	withFleet(t, doors, func(t *testing.T, f *testFleet) {
		defer f.net.Heal() // so that connections can be closed
		f.within(time.Minute, "the upgrade can be finished", func() bool { _, err := f.hosts[0].raiseLevel(); return err == nil })
		f.hosts[0].apply(serviceRange("a", cidr))
		f.within(time.Minute, "all doors have the range", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.loop.Cache.Len(objects.ResourceServiceCIDRs) == 1 })
		})
		test(t, f)
	})
}

func TestServiceFromADeletedRangeIsReported(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/16", func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		f.isolateDoors()
		expectErrorText(t, one.delete(objects.ResourceServiceCIDRs, "", "a"), "")
		two.apply(serviceOf("web", ""))
		f.net.Heal()
		f.within(2*time.Minute, "the doors report the Service", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return strings.Contains(h.serviceProblem(condition.ServiceConflict.Type), "default/web is from a deleted ServiceCIDR")
			})
		})
		one.apply(serviceRange("a", "10.96.0.0/16"))
		f.within(time.Minute, "the problem ends", func() bool { return two.serviceProblem(condition.ServiceConflict.Type) == "" })
	})
}

func (f *testFleet) isolateDoors() {
	var groups [][]string
	for _, name := range namesOf(f.hosts) {
		groups = append(groups, []string{name})
	}
	f.net.Partition(groups...)
}

// healServices ends a partition, and returns the addresses on which all doors agree. No write may be reported as lost.
func (f *testFleet) healServices(t *testing.T, count int) (final map[string]string) {
	t.Helper()
	f.net.Heal()
	settled := func() bool {
		final = f.hosts[0].clusterIPs()
		return len(final) == count && len(slices.Compact(slices.Sorted(maps.Values(final)))) == count && f.everywhere(func(h *fleetHost) bool {
			return maps.Equal(h.clusterIPs(), final) && len(h.loop.Store.Lost()) == 0
		})
	}
	f.within(5*time.Minute, "the addresses are unique", settled)
	f.hosts[0].after(30 * time.Second)
	f.within(5*time.Minute, "the addresses stay unique", settled)
	for _, h := range f.hosts {
		if lost := h.serviceProblem(condition.WriteOverwritten.Type); lost != "" {
			t.Errorf("%s reports: %s", h.cfg.Node.Name, lost)
		}
	}
	return final
}

// Three isolated doors create Services in a small range, and apply the same file.
func TestClusterIPsAreUniqueAfterAPartition(t *testing.T) {
	longtest.SkipIfShort(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withServiceRange(t, 3, "10.96.0.0/27", func(t *testing.T, f *testFleet) {
				random := rand.New(rand.NewPCG(seed, 0))
				f.isolateDoors()
				for i := range 10 {
					h := f.hosts[random.IntN(3)]
					h.apply(serviceOf(fmt.Sprint("s", i, "-", random.Uint32()), ""))
					h.after(time.Duration(random.IntN(3000)) * time.Millisecond)
				}
				holders, addresses := map[string][]string{}, map[string][]string{}
				for _, h := range f.hosts {
					h.file("shared.yaml", serviceOf("shared", ""))
					for name, address := range h.clusterIPs() {
						holders[address], addresses[name] = append(holders[address], name), append(addresses[name], address)
					}
				}
				if len(holders) >= 11 && len(slices.Compact(slices.Clone(addresses["shared"]))) == 1 {
					t.Fatal("this seed causes no conflict")
				}
				final := f.healServices(t, 11)
				for name, had := range addresses {
					inConflict := len(slices.Compact(had)) > 1 || len(slices.Compact(slices.Clone(holders[had[0]]))) > 1
					if !inConflict && final[name] != had[0] {
						t.Errorf("%s was in no conflict, and changed from %s to %s", name, had[0], final[name])
					}
				}
				for _, h := range f.hosts {
					h.after(10 * time.Second)
					if problem := h.serviceProblem(condition.ServiceConflict.Type); problem != "" {
						t.Errorf("%s reports: %s", h.cfg.Node.Name, problem)
					}
				}
			})
		})
	}
}

func TestAConflictInAFullRangeIsReported(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/30", func(t *testing.T, f *testFleet) {
		f.isolateDoors()
		f.hosts[0].apply(serviceOf("a", "") + serviceOf("b", ""))
		f.hosts[1].apply(serviceOf("c", ""))
		f.net.Heal()
		f.within(5*time.Minute, "the doors report the conflict", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return strings.Contains(h.serviceProblem(condition.ServiceConflict.Type), "create another ServiceCIDR")
			})
		})
		f.hosts[0].apply(serviceRange("b", "10.97.0.0/16"))
		f.healServices(t, 3)
		f.within(time.Minute, "the report ends", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.serviceProblem(condition.ServiceConflict.Type) == "" })
		})
	})
}

func TestRequestedAddressesAfterAPartition(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/16", func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		f.isolateDoors()
		one.apply(serviceOf("dns", "clusterIP: 10.96.0.10") + serviceOf("dynamic", ""))
		one.after(time.Minute)
		taken := one.clusterIPs()["dynamic"]
		two.apply(serviceOf("late", "clusterIP: 10.96.0.10") + serviceOf("static", "clusterIP: "+taken))
		final := f.healServices(t, 4)
		if final["dns"] != "10.96.0.10" || final["static"] != taken {
			t.Errorf("got %v", final)
		}
		if events := strings.Join(append(one.eventsOf("ClusterIPChanged"), two.eventsOf("ClusterIPChanged")...), "\n"); !strings.Contains(events, "from "+taken) {
			t.Errorf("events: %s", events)
		}
		want := "Service default/late has " + final["late"] + ", because another Service also requested 10.96.0.10: change or remove its clusterIP, and apply it again"
		f.within(time.Minute, "the doors report the displaced Service", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.serviceProblem(condition.ServiceConflict.Type) == want })
		})
		one.apply(serviceOf("late", "clusterIP: 10.96.0.11"))
		f.within(time.Minute, "the report ends", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.serviceProblem(condition.ServiceConflict.Type) == "" && h.clusterIPs()["late"] == "10.96.0.11"
			})
		})
	})
}

// Helm patches or applies a Service, and replaces it with --force. Charts often have an empty clusterIP.
func TestEveryKindOfUpdateKeepsTheClusterIP(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		f.raise()
		const path = "/api/v1/namespaces/default/services"
		h, c := f.hosts[0], newRawClient(t, f)
		body := func(spec string) []byte { return jsonOfYAML(t, serviceOf("web", spec)) }
		if a := c.must(http.MethodPost, path+"?dryRun=All", body("")); !strings.Contains(strings.Join(a.warnings, ""), "the fleet has no ServiceCIDR") {
			t.Errorf("without a range: %q", a.warnings)
		}
		h.apply(serviceRange("a", "10.96.0.0/16"))
		c.must(byApply, path+"/web?fieldManager=helm", body(""))
		want := h.clusterIPs()["web"]
		for i, verb := range []string{byApply, byStrategic, byMerge, http.MethodPut} {
			a := c.must(verb, path+"/web?fieldManager=helm", body(fmt.Sprintf(`clusterIP: "", selector: {step: s%d}`, i)))
			if got := h.clusterIPs()["web"]; got != want || !strings.HasPrefix(got, "10.96.") || !bytes.Contains(a.body, []byte(`cluster-ip-origin":"assigned"`)) {
				t.Errorf("%s: the address is %s, not %s: %s", verb, got, want, a.body)
			}
			if len(a.warnings) != 1 || !strings.Contains(a.warnings[0], "no Service proxy runs on host-01") {
				t.Errorf("%s: %q", verb, a.warnings)
			}
		}
		if c.must(byMerge, path+"/web", []byte(`{"spec":{"type":"ExternalName","externalName":"a.example"}}`)); h.clusterIPs()["web"] != "" {
			t.Errorf("an ExternalName Service has %s", h.clusterIPs()["web"])
		}
	})
}

func TestServicesFromFilesWaitForARange(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.within(time.Minute, "the upgrade can be finished", func() bool { _, err := f.hosts[0].raiseLevel(); return err == nil })
		text := serviceOf("web", "") + serviceOf("headless", "clusterIP: None")
		for _, h := range f.hosts {
			h.file("dns.yaml", text)
		}
		f.hosts[0].file("ranges.yaml", serviceRange("a", "10.96.0.0/16"))
		f.within(time.Minute, "web has an address", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return strings.HasPrefix(h.clusterIPs()["web"], "10.96.") })
		})
		final := f.healServices(t, 2)
		if f.hosts[1].file("dns.yaml", text); final["headless"] != "None" || !maps.Equal(f.hosts[1].clusterIPs(), final) {
			t.Errorf("got %v, then %v", final, f.hosts[1].clusterIPs())
		}
	})
}
