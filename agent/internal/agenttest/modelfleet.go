package agenttest

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/runtime/runtimetest"
)

// ModelFleet is the fleet of a generated test, with a user's client for its first host.
type ModelFleet struct {
	*Fleet
	Registry runtimetest.Tags
	Woken    chan struct{}
	began    time.Time
	Client   kubernetes.Interface
	Warnings int // how many the client has received
}

// NewModelFleet adds a user's clients to a fleet.
func NewModelFleet(f *Fleet) *ModelFleet {
	return &ModelFleet{Fleet: f, Woken: make(chan struct{}, 1), began: time.Now()}
}

func (m *ModelFleet) Logf(format string, args ...any) {
	fmt.Fprintf(m.T.Output(), "%8.3f %s\n", time.Since(m.began).Seconds(), fmt.Sprintf(format, args...))
}

func (m *ModelFleet) Must(err error) {
	if err != nil {
		m.T.Helper()
		m.T.Fatal(err)
	}
}

func (m *ModelFleet) Wake() {
	select {
	case m.Woken <- struct{}{}:
	default:
	}
}

// Connect creates an admin's client for the door's API handler.
func (m *ModelFleet) Connect(b api.Backend) {
	h := m.Hosts[0]
	h.Loop.Cache.Observe(objects.ResourceDaemonSets, func(types.NamespacedName, cache.Object) { m.Wake() })
	server, err := api.New(api.Options{Cache: h.Loop.Cache, Backend: b, NodeName: h.Config.Node.Name, Levels: h.Backend()})
	m.Must(err)
	admin := &x509.Certificate{Subject: pkix.Name{CommonName: "ana", Organization: []string{"picket:admins"}}, NotAfter: time.Now().AddDate(1, 0, 0)}
	transport := server.Inside(&http.Request{TLS: &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{admin}}}})
	m.Client, err = kubernetes.NewForConfig(&rest.Config{Host: "http://picket", Transport: transport, QPS: -1, UserAgent: "kubectl", WarningHandler: m})
	m.Must(err)
}

// HandleWarningHeader implements rest.WarningHandler.
func (m *ModelFleet) HandleWarningHeader(_ int, _, text string) {
	m.Logf("warning: %s", text)
	m.Warnings++
}

// Stored returns the object "Kind/name" as the door serves it; nil if it does not exist.
func (m *ModelFleet) Stored(id string) cache.Object {
	o, _ := m.Hosts[0].Loop.Cache.Get(ModelResource(id), "default", path.Base(id))
	return o
}

func (m *ModelFleet) Encode(value any) []byte {
	text, err := json.Marshal(value)
	m.Must(err)
	return text
}

// Undo runs kubectl's `rollout undo`, with --to-revision unless the revision's name is empty.
func (m *ModelFleet) Undo(revision string) {
	var number int64
	if revision != "" {
		r, err := m.Client.AppsV1().ControllerRevisions("default").Get(m.T.Context(), revision, metav1.GetOptions{})
		m.Must(err)
		number = r.Revision
	}
	rollbacker, err := polymorphichelpers.RollbackerFor(schema.GroupKind{Group: "apps", Kind: "DaemonSet"}, m.Client)
	m.Must(err)
	result, err := rollbacker.Rollback(m.Hosts[0].DaemonSet("web"), nil, number, cmdutil.DryRunNone)
	m.Must(err)
	m.Logf("undo --to-revision=%d: %s", number, result)
}

func (m *ModelFleet) ThreeWayPatch(live cache.Object, original, modified []byte) []byte {
	meta, err := strategicpatch.NewPatchMetaFromStruct(live)
	m.Must(err)
	patch, err := strategicpatch.CreateThreeWayMergePatch(original, modified, m.Encode(live), meta, true)
	m.Must(err)
	return patch
}

// ModelHostName returns the name of the host with an index from 0.
func ModelHostName(index int) string { return fmt.Sprintf("host-%02d", index+1) }
