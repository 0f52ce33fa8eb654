package network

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

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func serviceRange(name, cidrs string) string {
	return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: %s}, spec: {cidrs: [%s]}}\n", name, cidrs)
}

// clusterIPs returns the addresses of all Services, by name.
func clusterIPs(h *agenttest.Host) map[string]string {
	all := map[string]string{}
	for _, o := range h.Loop.Cache.List(objects.ResourceServices, "", nil, nil) {
		s := o.(*corev1.Service)
		if all[s.Name] = s.Spec.ClusterIP; len(s.Spec.ClusterIPs) > 1 {
			all[s.Name] = strings.Join(s.Spec.ClusterIPs, " ")
		}
	}
	return all
}

func serviceProblem(h *agenttest.Host, kind corev1.NodeConditionType) string {
	return agenttest.InLoop(h, func() string { return h.Loop.Node.Report.Problems[kind].Message })
}

func TestServicesGetAddresses(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		rejects := func(text, want string) {
			t.Helper()
			if err := h.TryApply(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", text, err, want)
			}
		}
		h.Apply(agenttest.ServiceOf("early", ""))
		rejects(serviceRange("a", "10.0.0.0/16"), "the address of host host-01")
		h.Apply("---\n{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}")
		rejects(serviceRange("a", "10.244.8.0/24"), "ClusterCIDR pods")

		// The range comes last in its file.
		h.File("a.yaml", agenttest.ServiceOf("web", "")+agenttest.ServiceOf("dns", "clusterIP: 10.96.0.10")+serviceRange("a", "10.96.0.0/27"))
		h.Apply(agenttest.ServiceOf("early", "selector: {a: b}") + agenttest.ServiceOf("headless", "clusterIP: None"))
		first := clusterIPs(h)
		if web := netip.MustParseAddr(first["web"]).As4(); web[3] < 16 || first["dns"] != "10.96.0.10" || first["early"] != "None" || first["headless"] != "None" {
			t.Fatalf("got %v", first)
		}
		rejects(agenttest.ServiceOf("other", "clusterIP: 10.96.0.10"), "service/default/dns has this address")
		rejects(agenttest.ServiceOf("other", "clusterIP: 10.97.0.10"), "not a usable address")
		rejects(agenttest.ServiceOf("other", "ipFamilyPolicy: RequireDualStack"), "no IPv6 range")
		rejects(agenttest.ServiceOf("web", "clusterIP: 10.96.0.11"), "may not change")
		rejects(agenttest.ServiceOf("early", "clusterIP: 10.96.0.11"), "may not change")
		rejects(agenttest.ServiceOf("kubernetes", ""), "reserved")
		rejects(strings.Replace(agenttest.ServiceOf("other", "type: NodePort"), "80}", "80, nodePort: 22}", 1), "must be from 30000")

		h.Apply(agenttest.ServiceOf("web", "selector: {a: b}"))
		h.File("a.yaml", agenttest.ServiceOf("web", "selector: {a: c}"))
		saved := h.Backup()
		if err := h.Delete(objects.ResourceServices, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if h.Restore(saved.Objects, backup.Options{}); !maps.Equal(clusterIPs(h), first) {
			t.Errorf("after a replacement, a file and a restore: %v, not %v", clusterIPs(h), first)
		}
		if err := h.Delete(objects.ResourceServices, "default", "dns"); err != nil {
			t.Fatal(err)
		}
		h.Apply(agenttest.ServiceOf("new-dns", "clusterIP: 10.96.0.10"))
		if _, told := h.Restore(saved.Objects, backup.Options{}); !strings.Contains(told, "service/default/new-dns now has its address") {
			t.Errorf("the restore of an address in use: %s", told)
		}

		for i := range 14 { // the upper 16 addresses, without the last one and that of web
			h.Apply(agenttest.ServiceOf(fmt.Sprint("s", i), ""))
		}
		rejects(agenttest.ServiceOf("other", ""), "no IPv4 address is free in the ranges [10.96.0.0/27]: create another ServiceCIDR")
		h.Apply(serviceRange("b", `10.97.0.0/16, "fd00:96::/108"`) + agenttest.ServiceOf("web", "ipFamilyPolicy: PreferDualStack") + agenttest.ServiceOf("other", ""))
		if got := clusterIPs(h); !strings.HasPrefix(got["web"], first["web"]+" fd00:96::") || !strings.HasPrefix(got["other"], "10.97.") {
			t.Errorf("with a second range: %v", got)
		}
		if h.Apply(agenttest.ServiceOf("web", "ipFamilyPolicy: SingleStack")); clusterIPs(h)["web"] != first["web"] {
			t.Errorf("with one family again: %v", clusterIPs(h)["web"])
		}
	})
}

// A range starts the Service of the API, the variables and the check for a proxy. None of them restarts a container.
func TestWhatAServiceRangeTurnsOn(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		h := agenttest.NewHost(t)
		h.Config.PodAPI.Address = "10.87.0.1"
		h.Boot()
		defer func() { h.Stop() }()
		h.Apply(agenttest.ServiceOf("my-dns", "clusterIP: 10.96.0.10"))
		const noToken = "automountServiceAccountToken: false" // the token's volume would be a real mount
		h.Apply(agenttest.WebOf("busybox:1", noToken))
		variables := func() []string {
			return slices.DeleteFunc(slices.Clone(h.Fake.Config(h.Running()[0].ID).Env), func(v string) bool { return !strings.HasPrefix(v, "MY_DNS_") })
		}
		h.After(5 * time.Minute)
		before := h.Running()[0].ID
		if len(clusterIPs(h)) != 1 || len(variables()) > 0 || serviceProblem(h, condition.ServiceProxyMissing.Type) != "" {
			t.Fatalf("without a range: %v, %v, %q", clusterIPs(h), variables(), serviceProblem(h, condition.ServiceProxyMissing.Type))
		}

		h.Apply(serviceRange("a", "10.96.0.0/16"))
		if h.After(30 * time.Second); clusterIPs(h)["kubernetes"] != "10.87.0.1" || serviceProblem(h, condition.ServiceProxyMissing.Type) != "" {
			t.Errorf("with a new range: %v, %q", clusterIPs(h), serviceProblem(h, condition.ServiceProxyMissing.Type))
		}
		if h.After(25 * time.Second); serviceProblem(h, condition.ServiceProxyMissing.Type) == "" || h.Running()[0].ID != before {
			t.Error("the missing proxy is not reported, or the container has restarted")
		}
		h.Apply(agenttest.WebOf("busybox:2", noToken))
		h.After(time.Minute)
		want := "MY_DNS_SERVICE_HOST=10.96.0.10 MY_DNS_SERVICE_PORT=80 MY_DNS_SERVICE_PORT_HTTP=80 MY_DNS_PORT=tcp://10.96.0.10:80 " +
			"MY_DNS_PORT_80_TCP=tcp://10.96.0.10:80 MY_DNS_PORT_80_TCP_PROTO=tcp MY_DNS_PORT_80_TCP_PORT=80 MY_DNS_PORT_80_TCP_ADDR=10.96.0.10"
		if got := strings.Join(variables(), " "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		h.Apply(agenttest.WebOf("busybox:3", noToken+"\n      enableServiceLinks: false"))
		if h.After(time.Minute); len(variables()) > 0 {
			t.Errorf("without links: %v", variables())
		}

		h.Stop()
		h.Boot()
		if h.After(90 * time.Second); serviceProblem(h, condition.ServiceProxyMissing.Type) != "" {
			t.Error("the proxy has no time to reconnect")
		}
		h.After(time.Minute)
		if err := h.Delete(objects.ResourceServiceCIDRs, "", "a"); err == nil || !strings.Contains(err.Error(), "service/default/my-dns") {
			t.Errorf("the deletion of a range in use: %v", err)
		}
		if err := errors.Join(h.Delete(objects.ResourceServices, "default", "my-dns"), h.Delete(objects.ResourceServiceCIDRs, "", "a")); err != nil {
			t.Fatal(err)
		}
		if h.After(10 * time.Second); len(clusterIPs(h)) != 0 || serviceProblem(h, condition.ServiceProxyMissing.Type) != "" {
			t.Errorf("after the deletion of the range: %v, %q", clusterIPs(h), serviceProblem(h, condition.ServiceProxyMissing.Type))
		}
	})
}

// withServiceRange runs test with doors that have a range of Service addresses.
func withServiceRange(t *testing.T, doors int, cidr string, test func(t *testing.T, f *agenttest.Fleet)) {
	agenttest.WithFleet(t, doors, func(t *testing.T, f *agenttest.Fleet) {
		defer f.Net.Heal() // so that connections can be closed
		f.Hosts[0].Apply(serviceRange("a", cidr))
		f.Within(time.Minute, "all doors have the range", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Loop.Cache.Len(objects.ResourceServiceCIDRs) == 1 })
		})
		test(t, f)
	})
}

func TestServiceFromADeletedRangeIsReported(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/16", func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		isolateDoors(f)
		agenttest.ExpectErrorText(t, one.Delete(objects.ResourceServiceCIDRs, "", "a"), "")
		two.Apply(agenttest.ServiceOf("web", ""))
		f.Net.Heal()
		f.Within(2*time.Minute, "the doors report the Service", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return strings.Contains(serviceProblem(h.Host, condition.ServiceConflict.Type), "default/web is from a deleted ServiceCIDR")
			})
		})
		one.Apply(serviceRange("a", "10.96.0.0/16"))
		f.Within(time.Minute, "the problem ends", func() bool { return serviceProblem(two.Host, condition.ServiceConflict.Type) == "" })
	})
}

func isolateDoors(f *agenttest.Fleet) {
	var groups [][]string
	for _, name := range agenttest.NamesOf(f.Hosts) {
		groups = append(groups, []string{name})
	}
	f.Net.Partition(groups...)
}

// healServices ends a partition, and returns the addresses on which all doors agree. No write may be reported as lost.
func healServices(f *agenttest.Fleet, t *testing.T, count int) (final map[string]string) {
	t.Helper()
	f.Net.Heal()
	settled := func() bool {
		final = clusterIPs(f.Hosts[0].Host)
		return len(final) == count && len(slices.Compact(slices.Sorted(maps.Values(final)))) == count && f.Everywhere(func(h *agenttest.FleetHost) bool {
			return maps.Equal(clusterIPs(h.Host), final) && len(h.Loop.Store.Lost()) == 0
		})
	}
	f.Within(5*time.Minute, "the addresses are unique", settled)
	f.Hosts[0].After(30 * time.Second)
	f.Within(5*time.Minute, "the addresses stay unique", settled)
	for _, h := range f.Hosts {
		if lost := serviceProblem(h.Host, condition.WriteOverwritten.Type); lost != "" {
			t.Errorf("%s reports: %s", h.Config.Node.Name, lost)
		}
	}
	return final
}

// Three isolated doors create Services in a small range, and apply the same file.
func TestClusterIPsAreUniqueAfterAPartition(t *testing.T) {
	longtest.SkipIfShort(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withServiceRange(t, 3, "10.96.0.0/27", func(t *testing.T, f *agenttest.Fleet) {
				random := rand.New(rand.NewPCG(seed, 0))
				isolateDoors(f)
				for i := range 10 {
					h := f.Hosts[random.IntN(3)]
					h.Apply(agenttest.ServiceOf(fmt.Sprint("s", i, "-", random.Uint32()), ""))
					h.After(time.Duration(random.IntN(3000)) * time.Millisecond)
				}
				holders, addresses := map[string][]string{}, map[string][]string{}
				for _, h := range f.Hosts {
					h.File("shared.yaml", agenttest.ServiceOf("shared", ""))
					for name, address := range clusterIPs(h.Host) {
						holders[address], addresses[name] = append(holders[address], name), append(addresses[name], address)
					}
				}
				if len(holders) >= 11 && len(slices.Compact(slices.Clone(addresses["shared"]))) == 1 {
					t.Fatal("this seed causes no conflict")
				}
				final := healServices(f, t, 11)
				for name, had := range addresses {
					inConflict := len(slices.Compact(had)) > 1 || len(slices.Compact(slices.Clone(holders[had[0]]))) > 1
					if !inConflict && final[name] != had[0] {
						t.Errorf("%s was in no conflict, and changed from %s to %s", name, had[0], final[name])
					}
				}
				for _, h := range f.Hosts {
					h.After(10 * time.Second)
					if problem := serviceProblem(h.Host, condition.ServiceConflict.Type); problem != "" {
						t.Errorf("%s reports: %s", h.Config.Node.Name, problem)
					}
				}
			})
		})
	}
}

func TestAConflictInAFullRangeIsReported(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/30", func(t *testing.T, f *agenttest.Fleet) {
		isolateDoors(f)
		f.Hosts[0].Apply(agenttest.ServiceOf("a", "") + agenttest.ServiceOf("b", ""))
		f.Hosts[1].Apply(agenttest.ServiceOf("c", ""))
		f.Net.Heal()
		f.Within(5*time.Minute, "the doors report the conflict", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return strings.Contains(serviceProblem(h.Host, condition.ServiceConflict.Type), "create another ServiceCIDR")
			})
		})
		f.Hosts[0].Apply(serviceRange("b", "10.97.0.0/16"))
		healServices(f, t, 3)
		f.Within(time.Minute, "the report ends", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return serviceProblem(h.Host, condition.ServiceConflict.Type) == "" })
		})
	})
}

func TestRequestedAddressesAfterAPartition(t *testing.T) {
	withServiceRange(t, 2, "10.96.0.0/16", func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		isolateDoors(f)
		one.Apply(agenttest.ServiceOf("dns", "clusterIP: 10.96.0.10") + agenttest.ServiceOf("dynamic", ""))
		one.After(time.Minute)
		taken := clusterIPs(one.Host)["dynamic"]
		two.Apply(agenttest.ServiceOf("late", "clusterIP: 10.96.0.10") + agenttest.ServiceOf("static", "clusterIP: "+taken))
		final := healServices(f, t, 4)
		if final["dns"] != "10.96.0.10" || final["static"] != taken {
			t.Errorf("got %v", final)
		}
		if events := strings.Join(append(one.EventsOf("ClusterIPChanged"), two.EventsOf("ClusterIPChanged")...), "\n"); !strings.Contains(events, "from "+taken) {
			t.Errorf("events: %s", events)
		}
		want := "Service default/late has " + final["late"] + ", because another Service also requested 10.96.0.10: change or remove its clusterIP, and apply it again"
		f.Within(time.Minute, "the doors report the displaced Service", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return serviceProblem(h.Host, condition.ServiceConflict.Type) == want
			})
		})
		one.Apply(agenttest.ServiceOf("late", "clusterIP: 10.96.0.11"))
		f.Within(time.Minute, "the report ends", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return serviceProblem(h.Host, condition.ServiceConflict.Type) == "" && clusterIPs(h.Host)["late"] == "10.96.0.11"
			})
		})
	})
}

// Helm patches or applies a Service, and replaces it with --force. Charts often have an empty clusterIP.
func TestEveryKindOfUpdateKeepsTheClusterIP(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		const path = "/api/v1/namespaces/default/services"
		h, c := f.Hosts[0], agenttest.NewRawClient(t, f)
		body := func(spec string) []byte { return agenttest.JSONOfYAML(t, agenttest.ServiceOf("web", spec)) }
		if a := c.Must(http.MethodPost, path+"?dryRun=All", body("")); !strings.Contains(strings.Join(a.Warnings, ""), "the fleet has no ServiceCIDR") {
			t.Errorf("without a range: %q", a.Warnings)
		}
		h.Apply(serviceRange("a", "10.96.0.0/16"))
		c.Must(agenttest.ByApply, path+"/web?fieldManager=helm", body(""))
		want := clusterIPs(h.Host)["web"]
		for i, verb := range []string{agenttest.ByApply, agenttest.ByStrategic, agenttest.ByMerge, http.MethodPut} {
			a := c.Must(verb, path+"/web?fieldManager=helm", body(fmt.Sprintf(`clusterIP: "", selector: {step: s%d}`, i)))
			if got := clusterIPs(h.Host)["web"]; got != want || !strings.HasPrefix(got, "10.96.") || !bytes.Contains(a.Body, []byte(`cluster-ip-origin":"assigned"`)) {
				t.Errorf("%s: the address is %s, not %s: %s", verb, got, want, a.Body)
			}
			if len(a.Warnings) != 1 || !strings.Contains(a.Warnings[0], "no Service proxy runs on host-01") {
				t.Errorf("%s: %q", verb, a.Warnings)
			}
		}
		if c.Must(agenttest.ByMerge, path+"/web", []byte(`{"spec":{"type":"ExternalName","externalName":"a.example"}}`)); clusterIPs(h.Host)["web"] != "" {
			t.Errorf("an ExternalName Service has %s", clusterIPs(h.Host)["web"])
		}
	})
}

func TestServicesFromFilesWaitForARange(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		text := agenttest.ServiceOf("web", "") + agenttest.ServiceOf("headless", "clusterIP: None")
		for _, h := range f.Hosts {
			h.File("dns.yaml", text)
		}
		f.Hosts[0].File("ranges.yaml", serviceRange("a", "10.96.0.0/16"))
		f.Within(time.Minute, "web has an address", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return strings.HasPrefix(clusterIPs(h.Host)["web"], "10.96.") })
		})
		final := healServices(f, t, 2)
		if f.Hosts[1].File("dns.yaml", text); final["headless"] != "None" || !maps.Equal(clusterIPs(f.Hosts[1].Host), final) {
			t.Errorf("got %v, then %v", final, clusterIPs(f.Hosts[1].Host))
		}
	})
}
