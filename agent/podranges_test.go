package agent

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/clustercidr"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// clusterCIDR returns a manifest that gives each host 16 addresses.
func clusterCIDR(name, ranges string) string {
	return "{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: " + name + "}, spec: {perNodeHostBits: 4, " + ranges + "}}"
}

// podRanges returns spec.podCIDRs of the Nodes that a host shows.
func (h *fleetHost) podRanges() map[string]string {
	ranges := map[string]string{}
	for _, n := range core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource) {
		ranges[n.Name] = strings.Join(n.Spec.PodCIDRs, ",")
	}
	return ranges
}

func (h *fleetHost) ownNode() *corev1.Node { return h.loop.NodeObject(h.cfg.Node.Name) }

// expectRanges waits until all running hosts show the same Nodes, of which count have a range, and returns the ranges.
func (f *testFleet) expectRanges(count int, limit time.Duration) (ranges map[string]string) {
	f.t.Helper()
	f.within(limit, "the hosts agree on the pod ranges", func() bool {
		ranges = f.up()[0].podRanges()
		distinct := slices.Compact(slices.Sorted(maps.Values(ranges)))
		return len(slices.DeleteFunc(distinct, func(r string) bool { return r == "" })) == count &&
			f.everywhere(func(h *fleetHost) bool { return maps.Equal(h.podRanges(), ranges) })
	})
	return ranges
}

// expectRangeProblem waits until the first host shows a host's condition with a reason, and returns the message. "" is no condition.
func (f *testFleet) expectRangeProblem(host, reason string) (message string) {
	f.t.Helper()
	f.within(3*time.Minute, host+" reports "+reason, func() bool {
		c := conditionOf(f.up()[0].loop.NodeObject(host), condition.PodRangeProblem.Type)
		message = c.Message
		return c.Reason == reason
	})
	return message
}

func (h *fleetHost) setPodRange(node, cidr string) error {
	return h.changeNodeOf(node, func(n *corev1.Node) { n.Spec.PodCIDR = cidr })
}

func (h *fleetHost) createClusterCIDR(name, ranges string) error {
	_, err := h.write(api.Write{Resource: clustercidr.Resource, Name: name, Object: h.objects(clusterCIDR(name, ranges))[0], Create: true})
	return err
}

func expectErrorText(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}

func TestFleetWithoutRangesWritesNothing(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.guard()
		f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[0].label("plain", "zone", "a")
		time.Sleep(3 * time.Minute)
		for _, h := range f.hosts {
			for _, o := range h.loop.Store.All() {
				if text := o.Key + string(o.Body); strings.Contains(text, "PodRange") || strings.Contains(text, "CIDR") {
					t.Errorf("%s has %s: %s", h.cfg.Node.Name, o.Key, o.Body)
				}
			}
		}
	})
}

func TestAdminSetsPodRanges(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, plain := f.hosts[0], f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		expectErrorText(t, one.setPodRange("plain", "10.244.1.0/24"), "picket finish-upgrade")
		expectErrorText(t, one.createClusterCIDR("pods", "ipv4: 10.244.0.0/16"), "picket finish-upgrade")
		f.guard()
		expectErrorText(t, one.setPodRange("plain", "10.244.1.0/24"), "")
		f.expectRanges(1, time.Minute)
		if spec := plain.ownNode().Spec; spec.PodCIDR != "10.244.1.0/24" {
			t.Errorf("the host itself has %+v", spec)
		}
		expectErrorText(t, plain.setPodRange("plain", "10.244.2.0/24"), "plain host")
		expectErrorText(t, one.do(func() error {
			one.loop.Node.Report.Addresses = nodes.Addresses("192.168.7.7", "host-01")
			return nil
		}), "")
		expectErrorText(t, one.createClusterCIDR("pods", "ipv4: 192.168.0.0/16"), "overlaps the address of host host-01")
		expectErrorText(t, one.createClusterCIDR("pods", "ipv4: 10.88.0.0/15"), "overlaps runtime.podCIDR (10.88.0.0/16)")
		expectErrorText(t, one.tryApply(serviceRange("a", "10.88.1.0/24")), "10.88.0.0/16, which is runtime.podCIDR")
		for cidr, want := range map[string]string{
			"10.244.0.0/16": "overlaps the pod range of host plain", "10.244.3.1/24": "write 10.244.3.0/24", "ten": "CIDR notation",
			"127.0.0.0/24": "special purposes", "192.168.7.0/24": "overlaps the address of host host-01",
		} {
			expectErrorText(t, one.setPodRange("host-02", cidr), want)
		}
		setBoth := func(cidrs ...string) error {
			return one.changeNodeOf("host-02", func(n *corev1.Node) { n.Spec.PodCIDRs = cidrs })
		}
		expectErrorText(t, setBoth("10.244.2.0/24", "10.244.3.0/24"), "second range of its IP family")
		expectErrorText(t, setBoth("10.244.2.0/24", "fd00:2::/64"), "")
		expectErrorText(t, one.setPodRange("host-02", "10.244.3.0/24"), "")
		if got := f.expectRanges(2, time.Minute)["host-02"]; got != "10.244.3.0/24,fd00:2::/64" {
			t.Errorf("after a change of spec.podCIDR alone: %s", got)
		}
		expectErrorText(t, one.setPodRange("host-01", "10.244.2.0/24"), "may still use it")

		// Doors assign around the admin's choices. A Node without the field does not remove a range of a ClusterCIDR.
		expectErrorText(t, one.createClusterCIDR("pods", "ipv4: 10.244.0.0/22"), "")
		if got := f.expectRanges(3, time.Minute); !strings.HasPrefix(got["host-01"], "10.244.0.") || got["plain"] != "10.244.1.0/24" {
			t.Errorf("got %v", got)
		}
		expectErrorText(t, one.changeNodeOf("plain", func(n *corev1.Node) { n.Spec = corev1.NodeSpec{} }), "part of ClusterCIDR pods")
	})
}

func TestDoorsAssignPodRanges(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.guard()
		f.hosts[2].file("/etc/picket/manifests.d/pods.yaml", clusterCIDR("pods", `ipv4: 10.244.0.0/26, ipv6: "fd00::/120"`))
		before := f.expectRanges(3, 15*time.Second)
		if !strings.Contains(before["host-01"], "/28,fd00::") {
			t.Errorf("got %v", before)
		}
		for name := range before {
			if o, _ := f.hosts[1].loop.Store.Get(nodes.RangeKey(name)); o.Origin != "host-01" || o.Version.Generation != 1 {
				t.Errorf("the range of %s is version %d of %s", name, o.Version.Generation, o.Origin)
			}
		}
		f.add("fourth", false)
		t.Logf("a new host has its range after %s", f.within(15*time.Second, "it has a range", func() bool { return f.hosts[3].ownNode().Spec.PodCIDR != "" }))
		fifth := f.add("fifth", false)
		f.within(5*time.Second, "it reports the cause", func() bool { return conditionOf(fifth.ownNode(), condition.PodRangeProblem.Type).Reason != "" })
		f.within(time.Minute, "all are ready", f.allReady)
		if message := f.expectRangeProblem("fifth", "PodRangesExhausted"); !strings.Contains(message, "create another ClusterCIDR") || f.hosts[0].podReport().OK {
			t.Errorf("the status is OK, or the message is %q", message)
		}

		// The second door takes over, and a deletion of the ClusterCIDR changes no range.
		f.hosts[0].kill()
		f.hosts[1].apply(clusterCIDR("more", "ipv4: 10.245.0.0/24"))
		f.expectRangeProblem("fifth", "")
		before = f.expectRanges(5, time.Minute)
		expectErrorText(t, f.hosts[1].delete(clustercidr.Resource, "", "more"), "")
		f.expectRangeProblem("fifth", "PodRangeOutsideClusterCIDR")
		if after := fifth.podRanges(); !maps.Equal(before, after) {
			t.Errorf("the ranges changed from %v to %v", before, after)
		}

		// The advice of the condition works, here with the range of a deleted host.
		expectErrorText(t, f.hosts[1].delete(nodes.Resource, "", "host-01"), "")
		expectErrorText(t, f.hosts[1].changeNodeOf("fifth", func(n *corev1.Node) { n.Spec = corev1.NodeSpec{} }), "")
		f.within(time.Minute, "fifth has a new range", func() bool { return fifth.podRanges()["fifth"] == before["host-01"] })
		f.expectRangeProblem("fifth", "")
	})
}

// The later range gives way. A concurrent change of the same Node is no conflict.
func TestHostThatGivesWayReportsIt(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		f.guard()
		setAddress := func(ip string) {
			expectErrorText(t, two.do(func() error {
				two.loop.podRanges.InterfaceAddrs = func() ([]net.Addr, error) {
					return []net.Addr{&net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(28, 32)}}, nil
				}
				return nil
			}), "")
		}
		setAddress("10.244.0.1")
		f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		expectErrorText(t, one.setPodRange("plain", "10.250.0.0/28"), "")
		f.expectRanges(1, time.Minute)
		f.net.Partition([]string{"host-01"}, []string{"host-02"}, []string{"plain"})
		defer f.net.Heal()
		time.Sleep(30 * time.Second)
		expectErrorText(t, one.setPodRange("host-01", "10.244.0.0/28"), "")
		one.label("host-02", "zone", "a")
		two.apply(clusterCIDR("first", "ipv4: 10.244.0.0/28"))
		two.apply(clusterCIDR("second", "ipv4: 10.245.0.0/28"))
		f.within(3*time.Minute, "a door without a peer assigns nothing", func() bool {
			return conditionOf(two.ownNode(), condition.PodRangeProblem.Type).Reason == "PodRangeNotAssigned"
		})
		f.net.Mend("host-02", "plain")
		f.net.Mend("plain", "host-02")
		f.within(2*time.Minute, "host-02 has the same range", func() bool { return two.ownNode().Spec.PodCIDR == "10.244.0.0/28" })
		f.net.Heal()
		message := f.expectRangeProblem("host-02", "PodRangeChanged")
		if !strings.Contains(message, "overlapped 10.244.0.0/28 of host host-01") || !strings.Contains(message, "reboot the host") {
			t.Errorf("the condition: %s", message)
		}
		if events := two.eventsOf("PodRangeChanged"); len(events) != 1 || !strings.Contains(events[0], "from 10.244.0.0/28 to 10.245.0.0/28") {
			t.Errorf("the events: %q", events)
		}
		setAddress("10.245.0.1")
		f.expectRangeProblem("host-02", "")
		for _, h := range f.hosts {
			if lost := conditionOf(h.ownNode(), condition.WriteOverwritten.Type).Message; lost != "" || h.loop.NodeObject("host-02").Labels["zone"] != "a" {
				t.Errorf("%s has lost the label, or reports %q", h.cfg.Node.Name, lost)
			}
		}
	})
}

// A host that may still be running keeps its range. A host that has stopped its pods loses it only when no other range is free.
func TestPodRangesOfAbsentHosts(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		door := f.hosts[0]
		f.guard()
		door.apply(clusterCIDR("pods", "ipv4: 10.244.0.0/26"))
		leaver, spot := f.add("leaver", false), f.addEphemeral("spot", 2*time.Hour)
		before := f.expectRanges(3, time.Minute)
		leaver.leave()
		spot.powerCut()
		f.add("next", false)
		f.within(2*cluster.EphemeralReapAfter, "spot is removed", func() bool { return door.nodeReady("spot") == "none" })
		if got := f.expectRanges(2, time.Minute)["next"]; got == before["leaver"] || got == before["spot"] {
			t.Errorf("next has %s, although a range was unused: %v", got, before)
		}
		f.add("last", false)
		if got := f.expectRanges(3, time.Minute)["last"]; got != before["leaver"] {
			t.Errorf("last has %s: %v", got, before)
		}
		leaver.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		f.expectRangeProblem("leaver", "PodRangesExhausted")

		f.skipTime(2 * oneDay)
		if got := f.expectRanges(4, 10*time.Minute)["leaver"]; got != before["spot"] {
			t.Errorf("after spot was forgotten, leaver has %s: %v", got, before)
		}
	})
}

func TestPodRangesAreRestored(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		f.guard()
		expectErrorText(t, h.setPodRange("host-01", "10.244.7.0/24"), "")
		h.apply(clusterCIDR("pods", "ipv4: 10.244.0.0/16"))
		file := h.backup()
		h.kill()
		h.wipe()
		h.boot()
		f.guard()
		if outcomes, told := h.restore(file.Objects, backup.Options{}); told != "" {
			t.Errorf("%v: %s", outcomes, told)
		}
		h.after(time.Minute)
		if got := h.ownNode().Spec.PodCIDR; got != "10.244.7.0/24" || len(podranges.ClusterCIDRs(h.loop.Env)) != 1 {
			t.Errorf("the range is %q, or the ClusterCIDR is missing", got)
		}
	})
}

func TestPodRangesThroughTheAPI(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		f.guard()
		const node, pools = "/api/v1/nodes/host-01", "/apis/networking.x-k8s.io/v1/clustercidrs"
		admin, patch := newRawClient(t, f), []byte(`{"spec":{"podCIDR":"10.244.7.0/24"}}`)
		operator := rawClient{t, f.hosts[0], f.caller(pki.User{Name: "otto", Role: pki.Operator}).http}
		if a := operator.send(byStrategic, node, patch); a.code != http.StatusForbidden {
			t.Errorf("an operator sets a range: %s", a.body)
		}
		admin.expectWarnings(byStrategic, node+"?dryRun=All", string(patch))
		f.expectRanges(0, time.Second)
		admin.expectWarnings(byStrategic, node, string(patch))
		admin.expectWarnings(byApply, pools+"/pods"+applyQuery, clusterCIDR("pods", "ipv4: 10.244.0.0/16"))
		operator.must(byStrategic, node, []byte(`{"spec":{"unschedulable":true}}`))
		admin.expectWarnings(byApply, node+applyQuery, "{apiVersion: v1, kind: Node, metadata: {name: host-01, labels: {zone: a}}}")
		if got := f.expectRanges(1, time.Second)["host-01"]; got != "10.244.7.0/24" {
			t.Errorf("the range is %s", got)
		}
		if list := string(admin.must(http.MethodGet, pools, nil).body); !strings.Contains(list, `"ClusterCIDRList"`) || !strings.Contains(list, "10.244.0.0/16") {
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
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		f.guard()
		h.after(time.Minute)
		expectErrorText(t, h.do(func() error {
			for i := range size - 1 {
				h.loop.hosts.Members[h.loop.hosts.NodeEntry(fmt.Sprint("other-", i)).Name] = hosts.Member{Listed: true, Alive: true}
			}
			return nil
		}), "")
		h.apply(clusterCIDR("pods", "ipv4: 10.244.0.0/15"))
		began, batches := time.Now(), map[int64]int{}
		h.after(20 * time.Second)
		for _, o := range h.loop.Store.All() {
			if _, ok := nodes.OfRangeKey(o.Key); ok {
				batches[o.Time.Sub(began).Milliseconds()] += int(o.Version.Generation)
			}
		}
		if want := slices.Repeat([]int{100}, size/100); !slices.Equal(slices.Collect(maps.Values(batches)), want) {
			t.Errorf("the writes by millisecond: %v", batches)
		}
		f.expectRanges(size, time.Second)
		t.Logf("the last of %d hosts has its range after %d ms", size, slices.Max(slices.Collect(maps.Keys(batches))))
	})
}

// Without a free range, the host that gives way keeps its other IP family, and reports what it lacks.
func TestLostPodRangesAreReplacedLater(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		f.guard()
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		expectErrorText(t, one.setPodRange("host-01", "10.244.0.0/28"), "")
		time.Sleep(time.Second)
		expectErrorText(t, two.changeNodeOf("host-02", func(n *corev1.Node) { n.Spec.PodCIDRs = []string{"10.244.0.0/28", "fd00::/124"} }), "")
		f.net.Heal()
		f.expectRangeProblem("host-02", "PodRangesExhausted")
		if got := f.expectRanges(2, time.Minute)["host-02"]; got != "fd00::/124" {
			t.Errorf("host-02 has %q", got)
		}
		one.apply(clusterCIDR("pods", `ipv4: 10.245.0.0/28, ipv6: "fd00::/120"`))
		f.within(time.Minute, "the lost range is replaced", func() bool { return two.podRanges()["host-02"] == "10.245.0.0/28,fd00::/124" })
		f.expectRangeProblem("host-02", "")
	})
}

func TestSkippedPodRangesWaitForTheUpgrade(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		path := filepath.Join(h.dir, "web.yaml")
		text := webOf("web:1", "") + "---\n{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}\n---\n" + clusterCIDR("pods", "ipv4: 10.244.0.0/16")
		expectErrorText(t, os.WriteFile(path, []byte(text), 0o600), "")
		old := manifest.FileChange{Path: path, Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: h.objects(text)[:1]}}
		consumer := filesync.NewConsumer(h.loop.fileSync)
		expectErrorText(t, filesync.NewConsumer(h.loop.fileSync).Apply(t.Context(), old), "")
		consumer.Keep([]string{path})
		if _, exists := h.loop.Cache.Get(corev1.Resource("serviceaccounts"), "default", "web"); !exists || h.loop.Cache.Len(clustercidr.Resource) > 0 {
			t.Error("the ServiceAccount is missing, or the ClusterCIDR exists before the upgrade is finished")
		}
		f.guard()
		consumer.Keep([]string{path})
		f.expectRanges(1, time.Minute)
	})
}
