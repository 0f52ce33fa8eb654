package agent

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// shortTiming leaves the least time for a leader to step down.
var shortTiming = electionTiming{5 * time.Second, 3 * time.Second, time.Second}

// leaseRole grants verbs on Leases to the pods of the DaemonSet web, and to an account that no DaemonSet uses.
func leaseRole(verbs string) string {
	return `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: leases}
rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [` + verbs + `]}]
`
}

const leaseBinding = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: leases}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: leases}
subjects: [{kind: ServiceAccount, namespace: default, name: default}, {kind: ServiceAccount, namespace: default, name: unused}]
`

// kubeVIPVerbs are those of kube-vip's published role.
const kubeVIPVerbs = "list, get, watch, update, create"

// withLeasePods runs f with doors, then two plain hosts, and a pod on each host. The upgrade is not finished.
func withLeasePods(t *testing.T, doors int, verbs string, f func(t *testing.T, f *testFleet)) {
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		for i := range doors + 2 {
			h := fleet.prepare(fmt.Sprintf("host-%02d", i+1), i < doors)
			h.cfg.PodAPI.Address = "10.87.0.1"
			fleet.hosts = append(fleet.hosts, h)
			h.boot()
		}
		fleet.within(time.Minute, "all are ready", fleet.allReady)
		for _, text := range []string{leaseRole(verbs), leaseBinding, webOf("busybox:1", "automountServiceAccountToken: false")} {
			fleet.hosts[0].apply(text)
		}
		n := int32(len(fleet.hosts))
		fleet.within(time.Minute, "the pods run", func() bool { return fleet.everywhere(func(h *fleetHost) bool { return h.webReady(n, n) }) })
		defer fleet.net.Heal() // so that connections end
		f(t, fleet)
	})
}

// podClient returns a client with the token of the host's pod.
func (h *fleetHost) podClient() *kubernetes.Clientset {
	h.t.Helper()
	token, err := h.loop.Defaults.Issuer.Token(h.ownPod(), "")
	if err != nil {
		h.t.Fatal(err)
	}
	connections := &http.Transport{DialContext: h.machine.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	config := &rest.Config{Host: fmt.Sprintf("https://%s:9749", h.machine.Addr()), QPS: -1}
	client, err := kubernetes.NewForConfigAndClient(config, &http.Client{Transport: transport.NewBearerAuthRoundTripper(token, connections)})
	if err != nil {
		h.t.Fatal(err)
	}
	return client
}

// failingRequests returns what picket status reports about the requests of the host's pods.
func (h *fleetHost) failingRequests() string {
	return finding.Message(h.agent().refusals.Findings(func() []*corev1.Pod { return core.OwnPods(h.loop.Env) })...)
}

// electPods makes the pods of hosts candidates. It returns when the first of them leads.
func (f *testFleet) electPods(timing electionTiming, hosts ...*fleetHost) (e *election, stop func()) {
	e = &election{f: f, leads: map[string]bool{}}
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	for _, h := range hosts {
		client := h.podClient()
		running.Go(func() { e.stand(ctx, h.cfg.Node.Name, client, timing) })
		e.await(hosts[0])
	}
	return e, func() { cancel(); running.Wait() }
}

func (e *election) await(h *fleetHost) time.Duration {
	e.f.t.Helper()
	return e.f.within(2*time.Minute, "the pod on "+h.cfg.Node.Name+" leads", func() bool { return e.leader() == h.cfg.Node.Name })
}

// Pods on two plain hosts hand over a Lease. election.change fails the test if both lead. The requests are all that kube-vip sends for
// a control plane address: it runs this election, with ReleaseOnCancel.
func TestPodsHandOverALease(t *testing.T) {
	for name, timing := range map[string]electionTiming{"default": defaultTiming, "short": shortTiming} {
		t.Run(name, func(t *testing.T) {
			withLeasePods(t, 1, kubeVIPVerbs, func(t *testing.T, f *testFleet) {
				f.guard()
				first, second := f.hosts[1], f.hosts[2]
				e, stop := f.electPods(timing, first, second)
				defer stop()
				f.isolate(first.cfg.Node.Name)
				t.Logf("handed over after %s", e.await(second))
				f.net.Heal()
				f.within(time.Minute, "all are ready", f.allReady)

				// Gossip still works, so only timeouts reveal this fault.
				f.net.Drop(func(x clustertest.Traffic) bool {
					return x.Port == 9746 && x.Server == "host-01" && (x.From == "host-03" || x.To == "host-03")
				})
				e.await(first)
				f.within(2*time.Minute, "the fault is reported", func() bool {
					return strings.Contains(second.failingRequests(), "use Leases: the door host-01 stores the Leases, but does not respond")
				})
				f.net.Heal()
				f.within(30*time.Second, "the report ends", func() bool { return second.failingRequests()+first.failingRequests() == "" })
			})
		})
	}
}

// The pod of a keeper that is cut off steps down in time. A leader stays when the keeper fails or returns.
func TestPodLeasesWhenTheKeeperChanges(t *testing.T) {
	longtest.SkipIfShort(t)
	withLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *testFleet) {
		f.guard()
		keeper, plain := f.hosts[0], f.hosts[3]
		e, stop := f.electPods(defaultTiming, keeper, plain)
		f.isolate(keeper.cfg.Node.Name)
		t.Logf("handed over after %s", e.await(plain))
		stop()

		// Gossip needs a random time to agree on the keeper, which may exceed the default renew deadline.
		e, stop = f.electPods(electionTiming{time.Minute, 45 * time.Second, 2 * time.Second}, plain, f.hosts[4])
		defer stop()
		for i, change := range []func(){f.net.Heal, keeper.kill, keeper.boot} {
			change()
			for range 55 {
				if time.Sleep(time.Second); e.leader() != "host-04" {
					t.Fatalf("after change %d, %q leads", i, e.leader())
				}
			}
		}
	})
}

// A host that is cut off notices the failure of one door after the other. Its leader must not wait for the next door before it steps down.
func TestRequestsFailQuicklyAtTheNextKeeper(t *testing.T) {
	withLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *testFleet) {
		f.guard()
		plain := f.hosts[3]
		leases := plain.podClient().CoordinationV1().Leases("default")
		f.net.Drop(func(x clustertest.Traffic) bool { return x.Port == 9746 && (x.From == "host-04" || x.To == "host-04") })
		_, err := leases.Get(t.Context(), "l", metav1.GetOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "the door host-01")
		f.hosts[0].kill()
		f.within(time.Minute, "host-02 is elected", func() bool { keeper, _ := plain.loop.leases.Keeper.Host(); return keeper == "host-02" })
		began := time.Now()
		_, err = leases.Get(t.Context(), "l", metav1.GetOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "the door host-02")
		if took, left := time.Since(began), shortTiming.lease-shortTiming.renew-shortTiming.retry; took >= left {
			t.Errorf("the request fails after %s, but a leader has only %s to step down", took, left)
		}
	})
}

// A door that has given up on the other doors is still no majority.
func TestReapedDoorsCountForLeases(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		for _, other := range f.hosts[1:] {
			other.kill()
		}
		time.Sleep(time.Minute)
		for _, other := range namesOf(f.hosts[1:]) {
			if _, err := h.loop.Fleet.Roster.Say(other, cluster.RosterReaped); err != nil {
				t.Fatal(err)
			}
		}
		if err := h.do(func() error { h.loop.hosts.RefreshMembers(); return nil }); err != nil {
			t.Fatal(err)
		}
		if keeper, err := h.loop.leases.Keeper.Host(); err == nil {
			t.Errorf("%s is the keeper", keeper)
		}
	})
}

// There are never two leaders, whichever links fail in whichever direction, and whichever agents restart.
func TestPodLeaderElectionInTrouble(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, timing := range map[string]electionTiming{"default": defaultTiming, "short": shortTiming} {
		t.Run(name, func(t *testing.T) {
			withLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *testFleet) {
				f.guard()
				e, stop := f.electPods(timing, f.hosts...)
				defer stop()
				random := rand.New(rand.NewPCG(1, 2))
				pick := func() *fleetHost { return f.hosts[random.IntN(len(f.hosts))] }
				for range longtest.Size(8, 40) {
					h, lasts := pick(), time.Duration(random.IntN(40))*time.Second
					switch random.IntN(3) {
					case 0:
						h.kill()
						time.Sleep(lasts)
						h.boot()
					case 1:
						f.isolate(h.cfg.Node.Name)
					case 2:
						for range 6 {
							if from, to := pick(), pick(); from != to {
								f.net.Cut(from.cfg.Node.Name, to.cfg.Node.Name)
							}
						}
					}
					time.Sleep(lasts)
					f.net.Heal()
					time.Sleep(time.Duration(random.IntN(30)) * time.Second)
				}
				f.within(2*time.Minute, "one leads", func() bool { return e.leader() != "" })
			})
		})
	}
}

func leaseNamed(name string) *coordinationv1.Lease {
	return &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: name}}
}

func wantLeaseError(t *testing.T, err error, is func(error) bool, text string) {
	t.Helper()
	if !is(err) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestLeasesOfPods(t *testing.T) {
	withLeasePods(t, 1, `"*"`, func(t *testing.T, f *testFleet) {
		ctx, plain := t.Context(), f.hosts[1].podClient().CoordinationV1()
		leases, onDoor := plain.Leases("default"), f.hosts[0].podClient().CoordinationV1().Leases("default")
		_, err := leases.List(ctx, metav1.ListOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "picket finish-upgrade")
		f.guard()
		time.Sleep(30 * time.Second)

		created, err := leases.Create(ctx, leaseNamed("l"), metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		changes, err := leases.Watch(ctx, metav1.ListOptions{ResourceVersion: created.ResourceVersion})
		if err != nil {
			t.Fatal(err)
		}
		defer changes.Stop()
		if _, err := onDoor.Patch(ctx, "l", types.MergePatchType, []byte(`{"spec":{"holderIdentity":"door"}}`), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
		_, err = leases.Update(ctx, created, metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsConflict, "has been modified")
		if list, err := leases.List(ctx, metav1.ListOptions{}); err != nil || len(list.Items) != 1 || *list.Items[0].Spec.HolderIdentity != "door" {
			t.Errorf("list: %+v, %v", list, err)
		}
		if err := leases.Delete(ctx, "l", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []watch.EventType{watch.Modified, watch.Deleted} {
			if got := <-changes.ResultChan(); got.Type != want {
				t.Errorf("watch: got %+v, want %s", got, want)
			}
		}

		if _, err := plain.Leases(corev1.NamespaceNodeLease).Get(ctx, "host-01", metav1.GetOptions{}); err != nil {
			t.Errorf("a Node's Lease: %v", err)
		}
		_, err = plain.Leases(corev1.NamespaceNodeLease).Update(ctx, leaseNamed("host-02"), metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsForbidden, "read-only")
		wantLeaseError(t, leases.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}), apierrors.IsForbidden, "single Leases")
		large := leaseNamed("large")
		large.Annotations = map[string]string{"a": strings.Repeat("x", 3000)}
		_, err = leases.Create(ctx, large, metav1.CreateOptions{})
		wantLeaseError(t, err, apierrors.IsInvalid, "2048 bytes")
		for i := range 51 {
			if _, err = leases.Create(ctx, leaseNamed(fmt.Sprint("l", i)), metav1.CreateOptions{}); err != nil && i < 50 {
				t.Fatal(err)
			}
		}
		wantLeaseError(t, err, apierrors.IsForbidden, "at most 50 Leases")
		if _, err := onDoor.Create(ctx, leaseNamed("other"), metav1.CreateOptions{}); err != nil {
			t.Errorf("the pod of another host: %v", err)
		}

		f.hosts[0].kill()
		f.within(time.Minute, "the door is missed", func() bool { _, err := f.hosts[1].loop.leases.Keeper.Host(); return err != nil })
		_, err = leases.List(ctx, metav1.ListOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "can reach only 0 of the fleet's 1 doors")
	})
}

// A new keeper accepts the update of an unknown Lease only from its holder.
func TestANewKeeperAcceptsOnlyRenewals(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		leases, lease := f.client(f.hosts[0], pki.Operator).CoordinationV1().Leases("default"), leaseNamed("l")
		lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("me"), AcquireTime: new(metav1.NowMicro()), RenewTime: new(metav1.NowMicro())}
		_, err := leases.Update(t.Context(), lease, metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsNotFound, "not found")
		lease.Spec.RenewTime = new(metav1.NowMicro())
		if _, err := leases.Update(t.Context(), lease, metav1.UpdateOptions{}); err != nil {
			t.Error(err)
		}
	})
}

// lineCounter counts the lines of a log.
type lineCounter struct {
	mu    sync.Mutex
	lines int
}

func (c *lineCounter) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

func (c *lineCounter) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lines
}

// The keeper checks the requests that a host relays, whatever that host has checked.
func TestKeeperChecksRelayedRequests(t *testing.T) {
	withLeasePods(t, 1, "get, update, create", func(t *testing.T, f *testFleet) {
		f.guard()
		audit, door := &lineCounter{}, f.hosts[0]
		f.audit = slog.New(slog.NewTextHandler(audit, nil))
		door.kill()
		door.boot()
		f.within(time.Minute, "all are ready", f.allReady)
		atStart := audit.count()
		_, stop := f.electPods(shortTiming, f.hosts[1])
		defer stop()
		if time.Sleep(30 * time.Second); audit.count() > atStart {
			t.Errorf("renewals wrote %d audit lines", audit.count()-atStart)
		}
		relay, err := f.hosts[2].loop.Fleet.Transport("host-01")
		if err != nil {
			t.Fatal(err)
		}
		send := func(via http.RoundTripper, method, path, account string) string {
			request, _ := http.NewRequest(method, fmt.Sprintf("https://%s:9746%s", door.machine.Addr(), path), nil)
			request.Header.Set("X-Picket-Account", account)
			response, err := via.RoundTrip(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return response.Status + string(body)
		}
		const lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/controller"
		for _, c := range []struct{ method, path, account, want string }{
			{"GET", lease, "default/default", "200 OK"},
			{"DELETE", lease, "default/default", "grants the rule"},
			{"GET", lease, "default/unused", "no DaemonSet with this ServiceAccount"},
			{"GET", lease, "/default", "no DaemonSet with this ServiceAccount"},
			{"GET", "/api/v1/namespaces/default/secrets/s", "default/default", "only for Leases"},
			{"PUT", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/host-01", "default/default", "only for Leases"},
		} {
			if got := send(relay, c.method, c.path, c.account); !strings.Contains(got, c.want) {
				t.Errorf("%+v: %s", c, got)
			}
		}
		if got := send(f.caller(pki.User{Name: "host-03", Role: pki.Viewer}).http.Transport, "GET", lease, "default/default"); !strings.Contains(got, "only hosts") {
			t.Errorf("a user with a host's name: %s", got)
		}
		admitted, began := 0, time.Now()
		for range 70 {
			if !strings.HasPrefix(send(relay, "PUT", lease, "default/default"), "429") {
				admitted++
			}
			send(relay, "GET", lease, "default/unused")
		}
		most := min(69, 50+int(5*time.Since(began).Seconds())) // the burst, and five per second
		if admitted > most || audit.count() == atStart || audit.count() > atStart+12 {
			t.Errorf("after many requests, there are %d audit lines and %d admitted writes; want at most %d writes", audit.count(), admitted, most)
		}
		if err := door.changeNodeOf("host-03", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
		}); err != nil {
			t.Fatal(err)
		}
		if got := send(relay, "GET", lease, "default/default"); !strings.Contains(got, "no DaemonSet with this ServiceAccount") {
			t.Errorf("from a host where the pod does not belong: %s", got)
		}
	})
}
