package api_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	clientcache "k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/testkit/polltest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// eventually waits for what another goroutine or process brings about.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if !polltest.Until(30*time.Second, ok) {
		t.Fatalf("%s did not come about", what)
	}
}

// agent is one that can be restarted, in a network in memory whose connections can be cut.
type agent struct {
	t       *testing.T
	tls     *tls.Config
	conns   chan net.Conn
	objects *cache.Cache
	stop    func()

	mu   sync.Mutex
	open []net.Conn
}

func (a *agent) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case a.conns <- server:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = append(a.open, server)
	return client, nil
}

func (a *agent) cut() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.open {
		c.Close()
	}
	a.open = nil
}

// start serves what an agent knows; it gives out the next versions. Of an earlier one's history nothing is left.
func (a *agent) start(versions func() uint64, known []cache.Object) {
	a.t.Helper()
	a.objects = api.NewCache(versions)
	for _, o := range known {
		a.objects.Set(apitest.ConfigMaps, o.DeepCopyObject().(cache.Object))
	}
	server, err := api.New(api.Options{Cache: a.objects, Backend: &apitest.Backend{Cache: a.objects}, TLSConfig: a.tls})
	if err != nil {
		a.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- server.Serve(ctx, &pipes{conns: a.conns, done: make(chan struct{})}) }()
	a.stop = func() {
		cancel()
		if err := <-done; err != nil {
			a.t.Error(err)
		}
	}
}

// told is what an informer's handlers were told last of every object.
type told struct {
	t       *testing.T
	mu      sync.Mutex
	values  map[string]string
	version map[string]string
	events  int
}

func (s *told) set(o any) {
	cm := o.(*corev1.ConfigMap)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events++
	if s.version[cm.Name] == cm.ResourceVersion {
		s.t.Errorf("version %s of %s is told twice", cm.ResourceVersion, cm.Name)
	}
	s.values[cm.Name], s.version[cm.Name] = cm.Data["v"], cm.ResourceVersion
}

// change leaves out what a list has again that client-go had to repeat: a connection was lost between its list and its watch.
func (s *told) change(old, o any) {
	if old.(*corev1.ConfigMap).ResourceVersion != o.(*corev1.ConfigMap).ResourceVersion {
		s.set(o)
	}
}

func (s *told) remove(o any) {
	if gone, ok := o.(clientcache.DeletedFinalStateUnknown); ok {
		o = gone.Obj
	}
	name := o.(*corev1.ConfigMap).Name
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events++
	if _, known := s.values[name]; !known {
		s.t.Errorf("the end of %s is told, which was not there", name)
	}
	delete(s.values, name)
}

// client-go's informers miss no final state and are told none twice: over 10,000 changes, lost connections, 20 restarts of the agent,
// whose history is empty then, and a move to another agent, whose versions mean nothing to the first. In virtual time: informers wait up
// to half a minute before they try again.
func TestInformer(t *testing.T) {
	const changes, cuts = 10_000, 20
	ca := apitest.NewAuthority(t)
	// These hold up an informer that had an error less than a millisecond after another one had: for ever, when that was in real time.
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = nil
	defer func() { utilruntime.ErrorHandlers = handlers }()
	simtest.Run(t, func(t *testing.T) {
		a := &agent{t: t, tls: ca.ServerTLS(t), conns: make(chan net.Conn)}
		versions, there := apitest.Versions(1), apitest.Versions(9)
		a.start(versions, nil)
		transport := &http.Transport{DialContext: a.dial, TLSClientConfig: ca.ClientTLS(t, "v", apitest.Viewers), ForceAttemptHTTP2: true}
		client, err := kubernetes.NewForConfigAndClient(&rest.Config{Host: "https://127.0.0.1", QPS: -1}, &http.Client{Transport: transport})
		if err != nil {
			t.Fatal(err)
		}
		informer := newInformer(client.CoreV1().ConfigMaps(""), &corev1.ConfigMap{})
		heard := &told{t: t, values: map[string]string{}, version: map[string]string{}}
		_, err = informer.AddEventHandler(clientcache.ResourceEventHandlerFuncs{
			AddFunc: heard.set, UpdateFunc: heard.change, DeleteFunc: heard.remove,
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		var retried sync.Map
		var clients sync.WaitGroup
		clients.Go(func() { informer.RunWithContext(ctx) })
		clients.Go(func() { followWithRetries(ctx, t, client.CoreV1().ConfigMaps(""), &retried) })

		random, want := rand.New(rand.NewPCG(1, 2)), map[string]string{}
		for i := range changes {
			name := fmt.Sprint("cm", random.IntN(100))
			if _, exists := want[name]; exists && random.IntN(4) == 0 {
				a.objects.Delete(apitest.ConfigMaps, "default", name)
				delete(want, name)
			} else {
				want[name] = fmt.Sprint(i)
				a.objects.Set(apitest.ConfigMaps, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string]string{"v": want[name]}})
			}
			switch { // what comes next is sometimes missed altogether, sometimes seen change by change
			case i%(changes/cuts) == changes/cuts/2:
				a.cut()
			case i%(changes/cuts) == changes/cuts-1:
				if i > changes*3/4 {
					versions = there
				}
				a.stop()
				a.start(versions, a.objects.List(apitest.ConfigMaps, "", nil, nil))
			}
			if random.IntN(50) == 0 {
				time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
			}
		}
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if !maps.Equal(heard.values, want) {
			t.Errorf("the informer's last word is %v\nwant %v", heard.values, want)
		}
		t.Logf("%d of %d changes were told one by one", heard.events, changes)
		got := map[string]string{}
		retried.Range(func(name, value any) bool { got[name.(string)] = value.(string); return true })
		if !maps.Equal(got, want) {
			t.Errorf("the last word of watches that retry is %v\nwant %v", got, want)
		}

		cancel()
		clients.Wait()
		a.stop()
		transport.CloseIdleConnections()
	})
}

// followWithRetries keeps the values of all ConfigMaps with client-go's RetryWatcher, as operators do: it goes on where a broken watch was,
// until it is told to start over.
func followWithRetries(ctx context.Context, t *testing.T, client typedcorev1.ConfigMapInterface, values *sync.Map) {
	for ctx.Err() == nil {
		list, err := client.List(ctx, metav1.ListOptions{})
		if err != nil {
			continue // it is cut off
		}
		values.Clear()
		for _, cm := range list.Items {
			values.Store(cm.Name, cm.Data["v"])
		}
		w, err := watchtools.NewRetryWatcherWithContext(ctx, list.ResourceVersion, &clientcache.ListWatch{
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		})
		if err != nil {
			t.Error(err)
			return
		}
		for e := range w.ResultChan() {
			switch cm, _ := e.Object.(*corev1.ConfigMap); e.Type {
			case watch.Added, watch.Modified:
				values.Store(cm.Name, cm.Data["v"])
			case watch.Deleted:
				values.Delete(cm.Name)
			}
		}
	}
}

// Prometheus' service discovery for the roles node and pod: informers that ask for protobuf and take JSON (discovery/kubernetes), as a
// viewer.
func TestPrometheusDiscovery(t *testing.T) {
	h := apitest.Start(t)
	populate(t, h)
	h.Cache.Set(apitest.Pods, podOn("host-01", "web-1"))
	config := h.Config(t, "prometheus", apitest.Viewers)
	config.ContentType = "application/vnd.kubernetes.protobuf"
	core := kubernetes.NewForConfigOrDie(config).CoreV1()
	nodes := newInformer(core.Nodes(), &corev1.Node{})
	pods := newInformer(core.Pods(""), &corev1.Pod{})
	namespaces := newInformer(core.Namespaces(), &corev1.Namespace{})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, informer := range []clientcache.SharedIndexInformer{nodes, pods, namespaces} {
		running.Go(func() { informer.RunWithContext(ctx) })
	}
	defer func() { cancel(); running.Wait() }()
	eventually(t, "all is found", func() bool {
		return len(nodes.GetStore().List()) == 1 && len(pods.GetStore().List()) == 1 && len(namespaces.GetStore().List()) > 0
	})
	h.Cache.Delete(apitest.Pods, "default", "web-1")
	eventually(t, "a pod that goes is seen to", func() bool { return len(pods.GetStore().List()) == 0 })
}

// kindClient is client-go's client of one kind, whose lists have the type L.
type kindClient[L runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (L, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
}

// newInformer returns the informer that client-go's factory would create. The factory has all kinds, and takes minutes to compile.
func newInformer[L runtime.Object](client kindClient[L], example runtime.Object) clientcache.SharedIndexInformer {
	list := func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) }
	return clientcache.NewSharedIndexInformer(&clientcache.ListWatch{ListWithContextFunc: list, WatchFuncWithContext: client.Watch}, example, 0, nil)
}
