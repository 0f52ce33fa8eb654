package fleet

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/runtime"
)

// grantCase has the Grants of the host "plain", and a pod that uses the Secret login and the image app.
type grantCase struct {
	Grants
	t    *testing.T
	door *Connection
	pod  *corev1.Pod
}

func newGrantCase(t *testing.T) *grantCase {
	g := &grantCase{t: t, pod: podWithLogin()}
	authority, err := pki.NewAuthority("fleet", time.Now())
	g.must(err)
	open := func(node string) *Connection {
		dir := t.TempDir()
		pair, err := authority.IssueHost(pki.Host{Node: node, Door: node == "door"}, time.Now())
		g.must(err)
		g.must(pki.HostKit{CA: authority.TrustedPEM(), Pair: pair}.Write(dir, true))
		id, err := pki.ReadIdentity(dir, time.Now())
		g.must(err)
		db, err := bbolt.Open(filepath.Join(dir, "state"), 0o600, &bbolt.Options{NoSync: true})
		g.must(err)
		t.Cleanup(func() { db.Close() })
		f, err := Open(Settings{Node: node, Name: "fleet"}, slog.New(slog.DiscardHandler), db, func() *pki.Identity { return id }, time.Now)
		g.must(err)
		f.RaiseLevel(fleetlevel.Known)
		return f
	}
	var version uint64
	g.door, g.Fleet, g.Cache = open("door"), open("plain"), api.NewCache(func() uint64 { version++; return version })
	g.Cache.Set(nodes.Resource, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "plain"}})
	return g
}

func podWithLogin() *corev1.Pod {
	login := corev1.EnvFromSource{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "uid"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "app:1", EnvFrom: []corev1.EnvFromSource{login}}}},
	}
}

func (g *grantCase) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// granted reports the pod, and lists what its host may have.
func (g *grantCase) granted() string {
	node, report := g.Fleet.Settings.Node, nodes.Report{Pods: []*corev1.Pod{g.pod}}
	w, err := report.Write(node)
	g.must(err)
	_, err = g.Fleet.Store.PutAll([]cluster.Write{w})
	g.must(err)
	var list []string
	for _, secret := range []string{"default/login", "default/other", "team/login"} {
		if g.MayRead(node, "Secret/"+secret) {
			list = append(list, secret)
		}
	}
	for _, image := range []string{"app", "other"} {
		if g.MayPull(node, []string{runtime.ImageRepository(image)}) {
			list = append(list, image)
		}
	}
	if g.RunsAccount(node, "default", "default") {
		list = append(list, "account")
	}
	return strings.Join(list, " ")
}

func TestGrants(t *testing.T) {
	type steps []func(*grantCase)
	container := func(g *grantCase) *corev1.Container {
		if len(g.pod.Spec.Containers) > 0 {
			return &g.pod.Spec.Containers[0]
		}
		return (*corev1.Container)(&g.pod.Spec.EphemeralContainers[0].EphemeralContainerCommon)
	}
	daemonSet := func(g *grantCase) {
		g.Cache.Set(objects.ResourceDaemonSets, &appsv1.DaemonSet{ObjectMeta: g.pod.ObjectMeta, Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: g.pod.Spec}}})
	}
	debug := func(g *grantCase) {
		g.pod.Spec = corev1.PodSpec{EphemeralContainers: []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon(*container(g))}}}
	}
	otherNamespace := func(g *grantCase) {
		g.pod.Namespace = "team"
		for key, value := range g.pod.Annotations {
			g.pod.Annotations[key] = strings.Replace(value, "default:", "team:", 1)
		}
	}
	vouch := func(g *grantCase) { g.must(g.door.Vouch("plain", g.pod)) }
	vouchElsewhere := func(g *grantCase) { g.must(g.door.Vouch("other", g.pod)) }
	selfVouch := func(g *grantCase) { g.must(g.Fleet.Vouch("plain", g.pod)) }
	onDoor := func(g *grantCase) { g.Fleet = g.door }
	unplaced := func(g *grantCase) { g.pod.Spec.NodeSelector = map[string]string{"role": "db"} }
	registryOnly := func(g *grantCase) { g.pod.Annotations = map[string]string{manifest.AnnotationImageSource: "Registry"} }
	noSecret := func(g *grantCase) { container(g).EnvFrom = nil }
	otherSecret := func(g *grantCase) { container(g).EnvFrom[0].SecretRef.Name = "other" }
	otherImage := func(g *grantCase) { container(g).Image = "other:1" }
	otherPod := func(g *grantCase) { g.pod.Name, g.pod.UID = "other", "other" }
	for _, c := range []struct {
		name  string
		steps steps
		want  string
	}{
		{"DaemonSet", steps{daemonSet}, "default/login app account"},
		{"DaemonSet of other hosts", steps{unplaced, daemonSet}, ""},
		{"DaemonSet without image sharing", steps{registryOnly, daemonSet}, "default/login account"},
		{"bare pod", steps{vouch}, "default/login app"},
		{"bare pod on a door", steps{onDoor}, "default/login app"},
		{"bare pod without Secrets", steps{noSecret, vouch}, "app"},
		{"bare pod without image sharing", steps{registryOnly, vouch}, "default/login"},
		{"bare pod without a voucher", steps{}, ""},
		{"bare pod signed by its host", steps{selfVouch}, ""},
		{"bare pod of another host", steps{vouchElsewhere}, ""},
		{"bare pod with another Secret", steps{vouch, otherSecret}, "app"},
		{"bare pod with another image", steps{vouch, otherImage}, "default/login"},
		{"bare pod with another name", steps{vouch, otherPod}, ""},
		{"bare pod in another namespace", steps{vouch, otherNamespace}, ""},
		{"debug container", steps{debug, vouch}, "default/login app"},
		{"debug container on a door", steps{debug, noSecret, onDoor}, "app"},
		{"debug container with its pod's voucher", steps{vouch, debug}, ""},
		{"debug container signed by its host", steps{debug, selfVouch}, ""},
		{"debug container of another host", steps{debug, vouchElsewhere}, ""},
		{"debug container with another Secret", steps{debug, vouch, otherSecret}, ""},
		{"debug container with another image", steps{debug, vouch, otherImage}, ""},
		{"debug container in another pod", steps{debug, vouch, otherPod}, ""},
		{"debug container in another namespace", steps{debug, vouch, otherNamespace}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newGrantCase(t)
			for _, step := range c.steps {
				step(g)
			}
			if got := g.granted(); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// Hosts of other releases verify these bytes.
func TestVoucherMessages(t *testing.T) {
	f, p := &Connection{Settings: Settings{Name: "fleet"}}, podWithLogin()
	debug := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon(p.Spec.Containers[0])}
	p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "a"}}
	for want, got := range map[string][]byte{
		"picket pod voucher\x00fleet\x00plain\x00default\x00web\x00Secret/default/login\x00Secret/default/a": f.voucherMessage("plain", p),
		"20:picket image voucher5:fleet5:plain7:default3:web5:app:1":                                         f.imageMessage("plain", p),
		"20:picket debug voucher5:fleet5:plain7:default3:uid4:main5:app:120:Secret/default/login":            f.debugMessage("plain", p.Namespace, p.UID, debug),
	} {
		if string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
