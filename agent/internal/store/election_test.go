//go:build realhost || fullrace

// These simulations need no root. They have the build tag because client-go's leader election imports the informers of all kinds, which
// take minutes to compile.

package store

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// election has candidates that each talk to a host of their own.
type election struct {
	f  *agenttest.Fleet
	mu sync.Mutex
	// leads has those that act as the leader now.
	leads map[string]bool
}

// run lets a candidate stand until ctx ends.
func (e *election) run(ctx context.Context, h *agenttest.FleetHost) {
	e.stand(ctx, "through-"+h.Config.Node.Name, e.f.Client(h, pki.Operator), defaultTiming)
}

// electionTiming is a client's lease duration, renew deadline and retry period.
type electionTiming struct{ lease, renew, retry time.Duration }

var defaultTiming = electionTiming{15 * time.Second, 10 * time.Second, 2 * time.Second}

func (e *election) stand(ctx context.Context, name string, client *kubernetes.Clientset, timing electionTiming) {
	lock := &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: "default", Name: "controller"}, Client: client.CoordinationV1(),
		LockConfig: resourcelock.ResourceLockConfig{Identity: name},
	}
	for ctx.Err() == nil {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: lock, LeaseDuration: timing.lease, RenewDeadline: timing.renew, RetryPeriod: timing.retry, ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(ctx context.Context) {
					e.change(name, true)
					<-ctx.Done()
					e.change(name, false)
				},
				OnStoppedLeading: func() {},
			},
		})
	}
}

func (e *election) change(name string, leads bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.leads[name] = true; !leads {
		delete(e.leads, name)
	}
	if len(e.leads) > 1 {
		e.f.T.Errorf("%s: %v lead at the same time", time.Now().UTC().Format(time.TimeOnly), slices.Sorted(maps.Keys(e.leads)))
	}
}

func (e *election) leader() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(e.leads)), " and ")
}

// client-go elects one leader among candidates that talk to different hosts. It stays when the host that keeps the Lease restarts or
// fails, and another one follows when it ends.
func TestLeaderElection(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		e := &election{f: f, leads: map[string]bool{}}
		ends := map[string]func(){}
		var running sync.WaitGroup
		defer running.Wait()
		for _, h := range f.Hosts[1:] {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ends["through-"+h.Config.Node.Name] = cancel
			running.Go(func() { e.run(ctx, h) })
		}
		f.Within(time.Minute, "one leads", func() bool { return e.leader() != "" })
		first := e.leader()
		stays := func(when string) {
			t.Helper()
			time.Sleep(time.Minute)
			if now := e.leader(); now != first {
				t.Errorf("%s: %q leads, want %s", when, now, first)
			}
		}
		stays("in peace")
		f.Hosts[0].Kill()
		stays("without the host that kept the Lease")
		f.Hosts[0].Boot()
		stays("with that host again")
		f.Hosts[0].Kill()
		f.Hosts[0].Boot()
		stays("after a restart of the agent there")
		ends[first]()
		f.Within(10*time.Second, "the other one leads", func() bool { return e.leader() != "" && e.leader() != first })
	})
}

// There is never more than one leader, whatever is cut off, restarts or stands still, and one again when all is well.
func TestLeaderElectionInTrouble(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	random := rand.New(rand.NewPCG(1, 2))
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		e := &election{f: f, leads: map[string]bool{}}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for _, h := range f.Hosts {
			running.Go(func() { e.run(ctx, h) })
		}
		for range longtest.Size(8, 40) {
			i := random.IntN(len(f.Hosts))
			alone, others := f.Hosts[i], slices.Concat(f.Hosts[:i], f.Hosts[i+1:])
			trouble, lasts := random.IntN(3), time.Duration(random.IntN(60))*time.Second
			switch trouble {
			case 0:
				alone.Kill()
				time.Sleep(lasts)
				alone.Boot()
			case 1:
				f.Net.Partition(agenttest.NamesOf([]*agenttest.FleetHost{alone}), agenttest.NamesOf(others))
				time.Sleep(lasts)
				f.Net.Heal()
			case 2: // it stands still: it hears nothing, and its loop does not turn
				f.Net.Partition(agenttest.NamesOf([]*agenttest.FleetHost{alone}), agenttest.NamesOf(others))
				if err := alone.Do(func() error { time.Sleep(lasts); f.Net.Heal(); return nil }); err != nil {
					t.Error(err)
				}
			}
			time.Sleep(time.Duration(random.IntN(60)) * time.Second)
		}
		f.Within(time.Minute, "one leads", func() bool { return e.leader() != "" })
	})
}

// shortTiming leaves the least time for a leader to step down.
var shortTiming = electionTiming{5 * time.Second, 3 * time.Second, time.Second}

// electPods makes the pods of hosts candidates. It returns when the first of them leads.
func electPods(f *agenttest.Fleet, timing electionTiming, hosts ...*agenttest.FleetHost) (e *election, stop func()) {
	e = &election{f: f, leads: map[string]bool{}}
	ctx, cancel := context.WithCancel(f.T.Context())
	var running sync.WaitGroup
	for _, h := range hosts {
		client := h.PodClient()
		running.Go(func() { e.stand(ctx, h.Config.Node.Name, client, timing) })
		e.await(hosts[0])
	}
	return e, func() { cancel(); running.Wait() }
}

func (e *election) await(h *agenttest.FleetHost) time.Duration {
	e.f.T.Helper()
	return e.f.Within(2*time.Minute, "the pod on "+h.Config.Node.Name+" leads", func() bool { return e.leader() == h.Config.Node.Name })
}

// Pods on two plain hosts hand over a Lease. election.change fails the test if both lead. The requests are all that kube-vip sends for
// a control plane address: it runs this election, with ReleaseOnCancel.
func TestPodsHandOverALease(t *testing.T) {
	for name, timing := range map[string]electionTiming{"default": defaultTiming, "short": shortTiming} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithLeasePods(t, 1, kubeVIPVerbs, func(t *testing.T, f *agenttest.Fleet) {
				first, second := f.Hosts[1], f.Hosts[2]
				e, stop := electPods(f, timing, first, second)
				defer stop()
				f.Isolate(first.Config.Node.Name)
				t.Logf("handed over after %s", e.await(second))
				f.Net.Heal()
				f.Within(time.Minute, "all are ready", f.AllReady)

				// Gossip still works, so only timeouts reveal this fault.
				f.Net.Drop(func(x clustertest.Traffic) bool {
					return x.Port == 9746 && x.Server == "host-01" && (x.From == "host-03" || x.To == "host-03")
				})
				e.await(first)
				f.Within(2*time.Minute, "the fault is reported", func() bool {
					return strings.Contains(failingRequests(second), "use Leases: the door host-01 stores the Leases, but does not respond")
				})
				f.Net.Heal()
				f.Within(30*time.Second, "the report ends", func() bool { return failingRequests(second)+failingRequests(first) == "" })
			})
		})
	}
}

// The pod of a keeper that is cut off steps down in time. A leader stays when the keeper fails or returns.
func TestPodLeasesWhenTheKeeperChanges(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *agenttest.Fleet) {
		keeper, plain := f.Hosts[0], f.Hosts[3]
		e, stop := electPods(f, defaultTiming, keeper, plain)
		f.Isolate(keeper.Config.Node.Name)
		t.Logf("handed over after %s", e.await(plain))
		stop()

		// Gossip needs a random time to agree on the keeper, which may exceed the default renew deadline.
		e, stop = electPods(f, electionTiming{time.Minute, 45 * time.Second, 2 * time.Second}, plain, f.Hosts[4])
		defer stop()
		for i, change := range []func(){f.Net.Heal, keeper.Kill, keeper.Boot} {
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
	agenttest.WithLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *agenttest.Fleet) {
		plain := f.Hosts[3]
		leases := plain.PodClient().CoordinationV1().Leases("default")
		f.Net.Drop(func(x clustertest.Traffic) bool { return x.Port == 9746 && (x.From == "host-04" || x.To == "host-04") })
		_, err := leases.Get(t.Context(), "l", metav1.GetOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "the door host-01")
		f.Hosts[0].Kill()
		f.Within(time.Minute, "host-02 is elected", func() bool { keeper, _ := plain.Loop.Leases.Keeper.Host(); return keeper == "host-02" })
		began := time.Now()
		_, err = leases.Get(t.Context(), "l", metav1.GetOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "the door host-02")
		if took, left := time.Since(began), shortTiming.lease-shortTiming.renew-shortTiming.retry; took >= left {
			t.Errorf("the request fails after %s, but a leader has only %s to step down", took, left)
		}
	})
}

// There are never two leaders, whichever links fail in whichever direction, and whichever agents restart.
func TestPodLeaderElectionInTrouble(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, timing := range map[string]electionTiming{"default": defaultTiming, "short": shortTiming} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithLeasePods(t, 3, kubeVIPVerbs, func(t *testing.T, f *agenttest.Fleet) {
				e, stop := electPods(f, timing, f.Hosts...)
				defer stop()
				random := rand.New(rand.NewPCG(1, 2))
				pick := func() *agenttest.FleetHost { return f.Hosts[random.IntN(len(f.Hosts))] }
				for range longtest.Size(8, 40) {
					h, lasts := pick(), time.Duration(random.IntN(40))*time.Second
					switch random.IntN(3) {
					case 0:
						h.Kill()
						time.Sleep(lasts)
						h.Boot()
					case 1:
						f.Isolate(h.Config.Node.Name)
					case 2:
						for range 6 {
							if from, to := pick(), pick(); from != to {
								f.Net.Cut(from.Config.Node.Name, to.Config.Node.Name)
							}
						}
					}
					time.Sleep(lasts)
					f.Net.Heal()
					time.Sleep(time.Duration(random.IntN(30)) * time.Second)
				}
				f.Within(2*time.Minute, "one leads", func() bool { return e.leader() != "" })
			})
		})
	}
}

// The keeper checks the requests that a host relays, whatever that host has checked.
func TestKeeperChecksRelayedRequests(t *testing.T) {
	agenttest.WithLeasePods(t, 1, "get, update, create", func(t *testing.T, f *agenttest.Fleet) {
		audit, door := &lineCounter{}, f.Hosts[0]
		f.Audit = slog.New(slog.NewTextHandler(audit, nil))
		door.Kill()
		door.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		atStart := audit.count()
		_, stop := electPods(f, shortTiming, f.Hosts[1])
		defer stop()
		if time.Sleep(30 * time.Second); audit.count() > atStart {
			t.Errorf("renewals wrote %d audit lines", audit.count()-atStart)
		}
		relay, err := f.Hosts[2].Loop.Fleet.Transport("host-01")
		if err != nil {
			t.Fatal(err)
		}
		send := func(via http.RoundTripper, method, path, account string) string {
			request, _ := http.NewRequest(method, fmt.Sprintf("https://%s:9746%s", door.Machine.Addr(), path), nil)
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
		if got := send(f.Caller(pki.User{Name: "host-03", Role: pki.Viewer}).HTTP.Transport, "GET", lease, "default/default"); !strings.Contains(got, "only hosts") {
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
		if err := door.ChangeNodeOf("host-03", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
		}); err != nil {
			t.Fatal(err)
		}
		if got := send(relay, "GET", lease, "default/default"); !strings.Contains(got, "no DaemonSet with this ServiceAccount") {
			t.Errorf("from a host where the pod does not belong: %s", got)
		}
	})
}
