package network

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// clusterCIDR returns a manifest that gives each host 16 addresses.
func clusterCIDR(name, ranges string) string {
	return "{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: " + name + "}, spec: {perNodeHostBits: 4, " + ranges + "}}"
}

// expectRanges waits until all running hosts show the same Nodes, of which count have a range, and returns the ranges.
func expectRanges(f *agenttest.Fleet, count int, limit time.Duration) (ranges map[string]string) {
	f.T.Helper()
	f.Within(limit, "the hosts agree on the pod ranges", func() bool {
		ranges = f.Up()[0].PodRanges()
		distinct := slices.Compact(slices.Sorted(maps.Values(ranges)))
		return len(slices.DeleteFunc(distinct, func(r string) bool { return r == "" })) == count &&
			f.Everywhere(func(h *agenttest.FleetHost) bool { return maps.Equal(h.PodRanges(), ranges) })
	})
	return ranges
}

// expectRangeProblem waits until the first host shows a host's condition with a reason, and returns the message. "" is no condition.
func expectRangeProblem(f *agenttest.Fleet, host, reason string) (message string) {
	f.T.Helper()
	f.Within(3*time.Minute, host+" reports "+reason, func() bool {
		c := agenttest.ConditionOf(f.Up()[0].Loop.NodeObject(host), condition.PodRangeProblem.Type)
		message = c.Message
		return c.Reason == reason
	})
	return message
}

func setPodRange(h *agenttest.FleetHost, node, cidr string) error {
	return h.ChangeNodeOf(node, func(n *corev1.Node) { n.Spec.PodCIDR = cidr })
}

func createClusterCIDR(h *agenttest.FleetHost, name, ranges string) error {
	_, err := h.Write(cache.Write{Resource: clustercidr.Resource, Name: name, Object: h.Objects(clusterCIDR(name, ranges))[0], Create: true})
	return err
}

func TestFleetWithoutRangesWritesNothing(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Label("plain", "zone", "a")
		time.Sleep(3 * time.Minute)
		for _, h := range f.Hosts {
			for _, o := range h.Loop.Store.All() {
				if text := o.Key + string(o.Body); strings.Contains(text, "PodRange") || strings.Contains(text, "CIDR") {
					t.Errorf("%s has %s: %s", h.Config.Node.Name, o.Key, o.Body)
				}
			}
		}
	})
}

func TestAdminSetsPodRanges(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, plain := f.Hosts[0], f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		agenttest.ExpectErrorText(t, setPodRange(one, "plain", "10.244.1.0/24"), "")
		expectRanges(f, 1, time.Minute)
		if spec := plain.OwnNode().Spec; spec.PodCIDR != "10.244.1.0/24" {
			t.Errorf("the host itself has %+v", spec)
		}
		agenttest.ExpectErrorText(t, setPodRange(plain, "plain", "10.244.2.0/24"), "plain host")
		agenttest.ExpectErrorText(t, one.Do(func() error {
			one.Loop.Node.Report.Addresses = nodes.Addresses("192.168.7.7", "host-01")
			return nil
		}), "")
		agenttest.ExpectErrorText(t, createClusterCIDR(one, "pods", "ipv4: 192.168.0.0/16"), "overlaps the address of host host-01")
		agenttest.ExpectErrorText(t, createClusterCIDR(one, "pods", "ipv4: 10.88.0.0/15"), "overlaps runtime.podCIDR (10.88.0.0/16)")
		agenttest.ExpectErrorText(t, one.TryApply(serviceRange("a", "10.88.1.0/24")), "10.88.0.0/16, which is runtime.podCIDR")
		for cidr, want := range map[string]string{
			"10.244.0.0/16": "overlaps the pod range of host plain", "10.244.3.1/24": "write 10.244.3.0/24", "ten": "CIDR notation",
			"127.0.0.0/24": "special purposes", "192.168.7.0/24": "overlaps the address of host host-01",
		} {
			agenttest.ExpectErrorText(t, setPodRange(one, "host-02", cidr), want)
		}
		setBoth := func(cidrs ...string) error {
			return one.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Spec.PodCIDRs = cidrs })
		}
		agenttest.ExpectErrorText(t, setBoth("10.244.2.0/24", "10.244.3.0/24"), "second range of its IP family")
		agenttest.ExpectErrorText(t, setBoth("10.244.2.0/24", "fd00:2::/64"), "")
		agenttest.ExpectErrorText(t, setPodRange(one, "host-02", "10.244.3.0/24"), "")
		if got := expectRanges(f, 2, time.Minute)["host-02"]; got != "10.244.3.0/24,fd00:2::/64" {
			t.Errorf("after a change of spec.podCIDR alone: %s", got)
		}
		agenttest.ExpectErrorText(t, setPodRange(one, "host-01", "10.244.2.0/24"), "may still use it")

		// Doors assign around the admin's choices. A Node without the field does not remove a range of a ClusterCIDR.
		agenttest.ExpectErrorText(t, createClusterCIDR(one, "pods", "ipv4: 10.244.0.0/22"), "")
		if got := expectRanges(f, 3, time.Minute); !strings.HasPrefix(got["host-01"], "10.244.0.") || got["plain"] != "10.244.1.0/24" {
			t.Errorf("got %v", got)
		}
		agenttest.ExpectErrorText(t, one.ChangeNodeOf("plain", func(n *corev1.Node) { n.Spec = corev1.NodeSpec{} }), "part of ClusterCIDR pods")
	})
}

func TestDoorsAssignPodRanges(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[2].File("/etc/picket/manifests.d/pods.yaml", clusterCIDR("pods", `ipv4: 10.244.0.0/26, ipv6: "fd00::/120"`))
		before := expectRanges(f, 3, 15*time.Second)
		if !strings.Contains(before["host-01"], "/28,fd00::") {
			t.Errorf("got %v", before)
		}
		for name := range before {
			if o, _ := f.Hosts[1].Loop.Store.Get(nodes.RangeKey(name)); o.Origin != "host-01" || o.Version.Generation != 1 {
				t.Errorf("the range of %s is version %d of %s", name, o.Version.Generation, o.Origin)
			}
		}
		f.Add("fourth", false)
		t.Logf("a new host has its range after %s", f.Within(15*time.Second, "it has a range", func() bool { return f.Hosts[3].OwnNode().Spec.PodCIDR != "" }))
		fifth := f.Add("fifth", false)
		f.Within(5*time.Second, "it reports the cause", func() bool {
			return agenttest.ConditionOf(fifth.OwnNode(), condition.PodRangeProblem.Type).Reason != ""
		})
		f.Within(time.Minute, "all are ready", f.AllReady)
		if message := expectRangeProblem(f, "fifth", "PodRangesExhausted"); !strings.Contains(message, "create another ClusterCIDR") || f.Hosts[0].PodReport().OK {
			t.Errorf("the status is OK, or the message is %q", message)
		}

		// The second door takes over, and a deletion of the ClusterCIDR changes no range.
		f.Hosts[0].Kill()
		f.Hosts[1].Apply(clusterCIDR("more", "ipv4: 10.245.0.0/24"))
		expectRangeProblem(f, "fifth", "")
		before = expectRanges(f, 5, time.Minute)
		agenttest.ExpectErrorText(t, f.Hosts[1].Delete(clustercidr.Resource, "", "more"), "")
		expectRangeProblem(f, "fifth", "PodRangeOutsideClusterCIDR")
		if after := fifth.PodRanges(); !maps.Equal(before, after) {
			t.Errorf("the ranges changed from %v to %v", before, after)
		}

		// The advice of the condition works, here with the range of a deleted host.
		agenttest.ExpectErrorText(t, f.Hosts[1].Delete(nodes.Resource, "", "host-01"), "")
		agenttest.ExpectErrorText(t, f.Hosts[1].ChangeNodeOf("fifth", func(n *corev1.Node) { n.Spec = corev1.NodeSpec{} }), "")
		f.Within(time.Minute, "fifth has a new range", func() bool { return fifth.PodRanges()["fifth"] == before["host-01"] })
		expectRangeProblem(f, "fifth", "")
	})
}

// The later range gives way. A concurrent change of the same Node is no conflict.
func TestHostThatGivesWayReportsIt(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		setAddress := func(ip string) {
			agenttest.ExpectErrorText(t, two.Do(func() error {
				two.Loop.PodRanges.InterfaceAddrs = func() ([]net.Addr, error) {
					return []net.Addr{&net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(28, 32)}}, nil
				}
				return nil
			}), "")
		}
		setAddress("10.244.0.1")
		f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		agenttest.ExpectErrorText(t, setPodRange(one, "plain", "10.250.0.0/28"), "")
		expectRanges(f, 1, time.Minute)
		f.Net.Partition([]string{"host-01"}, []string{"host-02"}, []string{"plain"})
		defer f.Net.Heal()
		time.Sleep(30 * time.Second)
		agenttest.ExpectErrorText(t, setPodRange(one, "host-01", "10.244.0.0/28"), "")
		one.Label("host-02", "zone", "a")
		two.Apply(clusterCIDR("first", "ipv4: 10.244.0.0/28"))
		two.Apply(clusterCIDR("second", "ipv4: 10.245.0.0/28"))
		f.Within(3*time.Minute, "a door without a peer assigns nothing", func() bool {
			return agenttest.ConditionOf(two.OwnNode(), condition.PodRangeProblem.Type).Reason == "PodRangeNotAssigned"
		})
		f.Net.Mend("host-02", "plain")
		f.Net.Mend("plain", "host-02")
		f.Within(2*time.Minute, "host-02 has the same range", func() bool { return two.OwnNode().Spec.PodCIDR == "10.244.0.0/28" })
		f.Net.Heal()
		message := expectRangeProblem(f, "host-02", "PodRangeChanged")
		if !strings.Contains(message, "overlapped 10.244.0.0/28 of host host-01") || !strings.Contains(message, "reboot the host") {
			t.Errorf("the condition: %s", message)
		}
		if events := two.EventsOf("PodRangeChanged"); len(events) != 1 || !strings.Contains(events[0], "from 10.244.0.0/28 to 10.245.0.0/28") {
			t.Errorf("the events: %q", events)
		}
		setAddress("10.245.0.1")
		expectRangeProblem(f, "host-02", "")
		for _, h := range f.Hosts {
			if lost := agenttest.ConditionOf(h.OwnNode(), condition.WriteOverwritten.Type).Message; lost != "" || h.Loop.NodeObject("host-02").Labels["zone"] != "a" {
				t.Errorf("%s has lost the label, or reports %q", h.Config.Node.Name, lost)
			}
		}
	})
}

// A host that may still be running keeps its range. A host that has stopped its pods loses it only when no other range is free.
func TestPodRangesOfAbsentHosts(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		door := f.Hosts[0]
		door.Apply(clusterCIDR("pods", "ipv4: 10.244.0.0/26"))
		leaver, spot := f.Add("leaver", false), f.AddEphemeral("spot", 2*time.Hour)
		before := expectRanges(f, 3, time.Minute)
		leaver.Leave()
		spot.PowerCut()
		f.Add("next", false)
		f.Within(2*cluster.EphemeralReapAfter, "spot is removed", func() bool { return door.NodeReady("spot") == "none" })
		if got := expectRanges(f, 2, time.Minute)["next"]; got == before["leaver"] || got == before["spot"] {
			t.Errorf("next has %s, although a range was unused: %v", got, before)
		}
		f.Add("last", false)
		if got := expectRanges(f, 3, time.Minute)["last"]; got != before["leaver"] {
			t.Errorf("last has %s: %v", got, before)
		}
		leaver.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		expectRangeProblem(f, "leaver", "PodRangesExhausted")

		f.SkipTime(2 * agenttest.OneDay)
		if got := expectRanges(f, 4, 10*time.Minute)["leaver"]; got != before["spot"] {
			t.Errorf("after spot was forgotten, leaver has %s: %v", got, before)
		}
	})
}

func TestPodRangesAreRestored(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		agenttest.ExpectErrorText(t, setPodRange(h, "host-01", "10.244.7.0/24"), "")
		h.Apply(clusterCIDR("pods", "ipv4: 10.244.0.0/16"))
		file := h.Backup()
		h.Kill()
		h.Wipe()
		h.Boot()
		if outcomes, told := h.Restore(file.Objects, backup.Options{}); told != "" {
			t.Errorf("%v: %s", outcomes, told)
		}
		h.After(time.Minute)
		if got := h.OwnNode().Spec.PodCIDR; got != "10.244.7.0/24" || len(podranges.ClusterCIDRs(h.Loop.Env)) != 1 {
			t.Errorf("the range is %q, or the ClusterCIDR is missing", got)
		}
	})
}

func TestPodRangesThroughTheAPI(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		const node, pools = "/api/v1/nodes/host-01", "/apis/networking.x-k8s.io/v1/clustercidrs"
		admin, patch := agenttest.NewRawClient(t, f), []byte(`{"spec":{"podCIDR":"10.244.7.0/24"}}`)
		operator := agenttest.RawClient{T: t, Host: f.Hosts[0], HTTP: f.Caller(pki.User{Name: "otto", Role: pki.Operator}).HTTP}
		if a := operator.Send(agenttest.ByStrategic, node, patch); a.Code != http.StatusForbidden {
			t.Errorf("an operator sets a range: %s", a.Body)
		}
		admin.ExpectWarnings(agenttest.ByStrategic, node+"?dryRun=All", string(patch))
		expectRanges(f, 0, time.Second)
		admin.ExpectWarnings(agenttest.ByStrategic, node, string(patch))
		admin.ExpectWarnings(agenttest.ByApply, pools+"/pods"+agenttest.ApplyQuery, clusterCIDR("pods", "ipv4: 10.244.0.0/16"))
		operator.Must(agenttest.ByStrategic, node, []byte(`{"spec":{"unschedulable":true}}`))
		admin.ExpectWarnings(agenttest.ByApply, node+agenttest.ApplyQuery, "{apiVersion: v1, kind: Node, metadata: {name: host-01, labels: {zone: a}}}")
		if got := expectRanges(f, 1, time.Second)["host-01"]; got != "10.244.7.0/24" {
			t.Errorf("the range is %s", got)
		}
		if list := string(admin.Must(http.MethodGet, pools, nil).Body); !strings.Contains(list, `"ClusterCIDRList"`) || !strings.Contains(list, "10.244.0.0/16") {
			t.Errorf("the list: %s", list)
		}
	})
}

// The other hosts exist only in the door's list of members.
func TestPodRangesOfALargeFleet(t *testing.T) {
	size := 500
	if os.Getenv("PICKET_SOAK") != "" {
		size = 5000
	}
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.After(time.Minute)
		agenttest.ExpectErrorText(t, h.Do(func() error {
			for i := range size - 1 {
				h.Loop.Hosts.Members[h.Loop.Hosts.NodeEntry(fmt.Sprint("other-", i)).Name] = hosts.Member{Listed: true, Alive: true}
			}
			return nil
		}), "")
		h.Apply(clusterCIDR("pods", "ipv4: 10.244.0.0/15"))
		began, batches := time.Now(), map[int64]int{}
		h.After(20 * time.Second)
		for _, o := range h.Loop.Store.All() {
			if _, ok := nodes.OfRangeKey(o.Key); ok {
				batches[o.Time.Sub(began).Milliseconds()] += int(o.Version.Generation)
			}
		}
		if want := slices.Repeat([]int{100}, size/100); !slices.Equal(slices.Collect(maps.Values(batches)), want) {
			t.Errorf("the writes by millisecond: %v", batches)
		}
		expectRanges(f, size, time.Second)
		t.Logf("the last of %d hosts has its range after %d ms", size, slices.Max(slices.Collect(maps.Keys(batches))))
	})
}

// Without a free range, the host that gives way keeps its other IP family, and reports what it lacks.
func TestLostPodRangesAreReplacedLater(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		agenttest.ExpectErrorText(t, setPodRange(one, "host-01", "10.244.0.0/28"), "")
		time.Sleep(time.Second)
		agenttest.ExpectErrorText(t, two.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Spec.PodCIDRs = []string{"10.244.0.0/28", "fd00::/124"} }), "")
		f.Net.Heal()
		expectRangeProblem(f, "host-02", "PodRangesExhausted")
		if got := expectRanges(f, 2, time.Minute)["host-02"]; got != "fd00::/124" {
			t.Errorf("host-02 has %q", got)
		}
		one.Apply(clusterCIDR("pods", `ipv4: 10.245.0.0/28, ipv6: "fd00::/120"`))
		f.Within(time.Minute, "the lost range is replaced", func() bool { return two.PodRanges()["host-02"] == "10.245.0.0/28,fd00::/124" })
		expectRangeProblem(f, "host-02", "")
	})
}
