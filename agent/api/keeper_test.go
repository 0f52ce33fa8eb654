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

// eventless is a fleet whose other hosts have no events.
type eventless struct {
	api.Fleet
	asked []string
}

// reaches dials one of its hosts.
type reaches struct {
	*eventless
	node string
}

func (o *eventless) Transport(node string) (http.RoundTripper, error) { return reaches{o, node}, nil }

func (r reaches) RoundTrip(req *http.Request) (*http.Response, error) {
	r.asked = append(r.asked, r.node)
	const code, body = http.StatusOK, `{"kind":"EventList","apiVersion":"v1","metadata":{},"items":[]}`
	return &http.Response{StatusCode: code, Status: http.StatusText(code), Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)), Request: req}, nil
}

// startBesideKeeper serves a host whose fleet has host-02, the keeper, and host-03.
func startBesideKeeper(t *testing.T, door bool) (*apitest.Host, *eventless) {
	t.Helper()
	o := &eventless{}
	h := apitest.Start(t, func(options *api.Options) {
		options.Fleet, options.Door = o, func() bool { return door }
		options.Keeper = func() (string, error) { return "host-02", nil }
	})
	for _, name := range []string{"host-01", "host-02", "host-03"} {
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	return h, o
}

// An event that nobody has is not looked for everywhere, unless it may be an agent's.
func TestFindEvent(t *testing.T) {
	h, o := startBesideKeeper(t, true)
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
	h, _ := startBesideKeeper(t, false)
	h.Cache.Set(apitest.Pods, podOn("host-01", "web"))
	a := newClient(t, h, "alice", apitest.Viewers).do("GET", "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3Dweb,involvedObject.kind%3DPod", "", "")
	if a.code != http.StatusOK || a.header.Get("Warning") != "" {
		t.Errorf("%d, warning %q", a.code, a.header.Get("Warning"))
	}
}
