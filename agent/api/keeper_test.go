package api_test

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

// older is a fleet whose other hosts answer as releases do that know neither Leases nor events of clients.
type older struct {
	api.Fleet
	asked []string
}

// reaches dials one of its hosts.
type reaches struct {
	*older
	node string
}

func (o *older) Transport(node string) (http.RoundTripper, error) { return reaches{o, node}, nil }

func (r reaches) RoundTrip(req *http.Request) (*http.Response, error) {
	r.asked = append(r.asked, r.node)
	code, body := http.StatusOK, `{"kind":"EventList","apiVersion":"v1","metadata":{},"items":[]}`
	switch {
	case strings.Contains(req.URL.Path, "/leases"):
		code, body = http.StatusNotFound, `{"kind":"Status","apiVersion":"v1","status":"Failure","code":404}`
	case req.Method != http.MethodGet:
		if _, err := io.Copy(io.Discard, req.Body); err != nil {
			return nil, err
		}
		code, body = http.StatusMethodNotAllowed, `{"kind":"Status","apiVersion":"v1","status":"Failure","code":405}`
	}
	return &http.Response{StatusCode: code, Status: http.StatusText(code), Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)), Request: req}, nil
}

// startBesideOlder serves a host whose fleet has host-02, the keeper, and host-03.
func startBesideOlder(t *testing.T, door bool) (*apitest.Host, *older) {
	t.Helper()
	o := &older{}
	h := apitest.Start(t, func(options *api.Options) {
		options.Fleet, options.Door = o, func() bool { return door }
		options.Keeper = func() (string, error) { return "host-02", nil }
	})
	for _, name := range []string{"host-01", "host-02", "host-03"} {
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	return h, o
}

// While the keeper runs an earlier release, lists of all kinds go on and no event is lost.
func TestKeeperOfAnEarlierRelease(t *testing.T) {
	h, _ := startBesideOlder(t, true)
	c := newClient(t, h, "controller", apitest.Operators)
	const leases = "/apis/coordination.k8s.io/v1/leases"
	if a := c.do("GET", leases, "", ""); a.code != http.StatusOK || !strings.Contains(a.body, `"items":[]`) || !strings.Contains(a.header.Get("Warning"), "Leases are not shown") {
		t.Errorf("a list of Leases: %d %v %s", a.code, a.header, a.body)
	}
	if a := c.do("GET", "/apis/coordination.k8s.io/v1/namespaces/default/leases/l", "", ""); a.code != http.StatusNotFound {
		t.Errorf("one Lease: %d %s", a.code, a.body)
	}
	const event = `{"metadata":{"name":"e"},"involvedObject":{"kind":"Pod","namespace":"default","name":"web"},"reason":"Told"}`
	if a := c.do("POST", "/api/v1/namespaces/default/events", "application/json", event); a.code != http.StatusCreated {
		t.Errorf("a new event: %d %s", a.code, a.body)
	}
	if _, ok := h.Cache.Get(apitest.Events, "default", "e"); !ok {
		t.Error("this host has not kept it")
	}
}

// An event that nobody has is not looked for everywhere, unless it may be an agent's.
func TestFindEvent(t *testing.T) {
	h, o := startBesideOlder(t, true)
	c := newClient(t, h, "alice", apitest.Viewers)
	for name, want := range map[string][]string{"e": {"host-02"}, "web.18a3b0c4d5e6f708": {"host-02", "host-03"}} {
		o.asked = nil
		if a := c.do("GET", "/api/v1/namespaces/default/events/"+name, "", ""); a.code != http.StatusNotFound || !slices.Equal(o.asked, want) {
			t.Errorf("%s: %d, asked %v, want %v", name, a.code, o.asked, want)
		}
	}
}

// `kubectl describe` of a plain host's own pod needs no other host, so it prints no warning.
func TestDescribeOnAPlainHost(t *testing.T) {
	h, _ := startBesideOlder(t, false)
	h.Cache.Set(apitest.Pods, podOn("host-01", "web"))
	a := newClient(t, h, "alice", apitest.Viewers).do("GET", "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3Dweb,involvedObject.kind%3DPod", "", "")
	if a.code != http.StatusOK || a.header.Get("Warning") != "" {
		t.Errorf("%d, warning %q", a.code, a.header.Get("Warning"))
	}
}
