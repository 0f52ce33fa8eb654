package api

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// testPodServer serves pods without a network. A pod's token is its name.
type testPodServer struct {
	*podServer
	last sync.Map // pod name to PodRequest
}

func newTestPodServer(t *testing.T, kubelet http.Handler) *testPodServer {
	p, version := &testPodServer{}, uint64(0)
	s, err := New(Options{
		Cache: NewCache(func() uint64 { version++; return version }), Backend: struct{ Backend }{}, NodeName: "host-01",
		PodToken: func(token string, _ []string) (*corev1.Pod, []string, error) {
			return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: token, UID: types.UID(token)}}, nil, nil
		},
		ObservePod: func(r PodRequest) { p.last.Store(r.Pod.Name, r) },
	})
	if err != nil {
		t.Fatal(err)
	}
	p.podServer = s.newPodServer(kubelet)
	return p
}

// send returns the last result of the pod.
func (p *testPodServer) send(ctx context.Context, pod, request string) PodRequest {
	method, path, _ := strings.Cut(request, " ")
	connection := &podConnection{release: func() {}}
	r := httptest.NewRequestWithContext(context.WithValue(ctx, podConnectionKey{}, connection), method, path, strings.NewReader("{}"))
	r.Header.Set("Authorization", "Bearer "+pod)
	p.ServeHTTP(httptest.NewRecorder(), r)
	last, _ := p.last.Load(pod)
	return last.(PodRequest)
}

func (p *testPodServer) grantAll() {
	p.server.cache.Set(rbacv1.Resource("clusterrolebindings"), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "all"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "default"}},
	})
}

func TestRefusedRequestsAreDescribed(t *testing.T) {
	const grant = "grant the ServiceAccount default the rule "
	for _, c := range []struct {
		request string
		kubelet bool
		want    string // the beginning of action and fix; "": served
	}{
		{"GET /api/v1/namespaces/x/pods/y", false, "get pods: " + grant + `{apiGroups: [""], resources: ["pods"], verbs: ["get"]}`},
		{"GET /apis/apps/v1/watch/daemonsets", false, "watch daemonsets.apps: " + grant},
		{"GET /api/v1/secrets", false, "list secrets: " + grant},
		{"GET /api/v1/namespaces/x/secrets/y", false, "get secrets: " + aboveCeiling + "a pod may read only the secrets"},
		{"GET /logs", false, "get /logs: " + aboveCeiling},
		{"GET /apis/example.com/v1/widgets?watch=1", false, "watch widgets (example.com/v1): " + notServed},
		{"PUT /apis/example.com/v1/namespaces/x/widgets/y", false, "update widgets (example.com/v1): " + notServed},
		{"GET /api/v1/nodes/host-01/proxy/metrics", false, "get nodes/proxy (v1): " + grant + `{apiGroups: [""], resources: ["nodes/proxy"]`},
		{"GET /api/v1/nodes/other/proxy/metrics", false, "get nodes/proxy (v1): " + aboveCeiling},
		{"GET /api/v1/a%0A%1Bb", false, "list a??b (v1): "},
		{"GET /apis/example.com/v1", false, ""},
		{"GET /version", false, ""},
		{"GET /stats/summary", true, "get /stats/summary of the kubelet API: " + grant + `{apiGroups: [""], resources: ["nodes/stats"]`},
		{"GET /containerLogs/x/y/z", true, "get /containerLogs/x of the kubelet API: " + notServed},
		{"GET /spec/", true, ""},
		{"GET /metrics/probes", true, ""},
		{"POST /pods", true, "post /pods of the kubelet API: " + notServed},
	} {
		var kubelet http.Handler
		if c.kubelet {
			kubelet = http.NotFoundHandler()
		}
		p := newTestPodServer(t, kubelet)
		r := p.send(t.Context(), "pod", c.request)
		if got := r.Action + ": " + r.Fix; !strings.HasPrefix(got, c.want) || (r.Result == PodServed) != (c.want == "") {
			t.Errorf("%s is %s: %s", c.request, r.Result, got)
		}
		if !strings.Contains(c.want, grant) {
			continue
		}
		before := r.Granted()
		if p.grantAll(); before || !r.Granted() {
			t.Errorf("%s: granted before the binding: %t, after it: %t", c.request, before, r.Granted())
		}
	}
	p := newTestPodServer(t, nil)
	p.grantAll()
	if r := p.send(t.Context(), "pod", "GET /api/v1/namespaces/x/pods/missing"); r.Result != PodServed {
		t.Errorf("a missing object is %s", r.Result)
	}
}

// Few requests can keep the agent busy if each is expensive.
func TestExpensiveRequestsAreThrottledAlone(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		const step, steps, flood = 10 * time.Millisecond, 10, time.Minute
		var worked atomic.Int64
		p := newTestPodServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			for i := 0; i < steps && r.Context().Err() == nil; i++ {
				time.Sleep(step)
				if r.Header.Get("Authorization") == "Bearer loud" {
					worked.Add(int64(step))
				}
				io.WriteString(w, "part")
			}
		}))
		p.grantAll()
		ctx, cancel := context.WithTimeout(t.Context(), flood)
		defer cancel()
		var flooders sync.WaitGroup
		for range 20 {
			flooders.Go(func() {
				for ctx.Err() == nil {
					p.send(ctx, "loud", "GET /metrics")
				}
			})
		}
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			began := time.Now()
			if r := p.send(t.Context(), "quiet", "GET /metrics"); r.Result != PodServed || time.Since(began) != steps*step {
				t.Errorf("the other pod is %s after %s", r.Result, time.Since(began))
			}
		}
		flooders.Wait()
		limit := podWorkBurst + flood/time.Second*podWorkRate
		if got := time.Duration(worked.Load()); got < limit/2 || got > limit+time.Second {
			t.Errorf("the agent worked %s for the flood, want about %s", got, limit)
		}
		if r, _ := p.last.Load("loud"); r.(PodRequest).Result != PodThrottled {
			t.Errorf("the flood is %s", r.(PodRequest).Result)
		}
	})
}

func TestWatchesAreChargedForBytesNotForWaiting(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		p := newTestPodServer(t, nil)
		p.grantAll()
		p.server.cache.Set(corev1.Resource("namespaces"), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "logs"}})
		for path, want := range map[string]PodResult{"pods": PodServed, "namespaces": PodThrottled} {
			work := p.budgets.of(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(path)}}).work
			work.ReserveN(time.Now(), work.Burst()-1)
			if r := p.send(t.Context(), path, "GET /api/v1/"+path+"?watch=1&timeoutSeconds=600"); r.Result != want || int(work.Tokens()) != work.Burst() {
				t.Errorf("a watch of %s is %s, and leaves %.0f µs", path, r.Result, work.Tokens())
			}
		}
	})
}
