package agent

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const (
	loginValue = "open-sesame"
	loginOf    = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: " + loginValue + "}}"
	otherLogin = "{apiVersion: v1, kind: Secret, metadata: {name: other}, stringData: {password: abracadabra}}"
)

// webWithLogin is the DaemonSet web with the Secret login in its environment, on hosts that match.
func webWithLogin(image, selector string) string {
	text := webOf(image, "nodeSelector: {"+selector+"}")
	return strings.Replace(text, "{name: web, image:", "{name: web, envFrom: [{secretRef: {name: login}}], image:", 1)
}

// withPlainHosts runs a raised fleet of two doors and two plain hosts, the last with the restricted label zone=inner in its configuration.
func withPlainHosts(t *testing.T, raised bool, f func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, 2, func(t *testing.T, fleet *testFleet) {
		fleet.add("host-03", false)
		four := fleet.prepare("host-04", false)
		four.cfg.Node.Labels[nodes.RestrictedPrefix+"zone"] = "inner"
		fleet.hosts = append(fleet.hosts, four)
		four.boot()
		fleet.within(time.Minute, "all are ready", fleet.allReady)
		if raised {
			fleet.raise()
		}
		f(t, fleet)
	})
}

func (f *testFleet) raise() {
	f.t.Helper()
	if _, err := f.hosts[0].raiseLevel(); err != nil {
		f.t.Fatal(err)
	}
	f.within(time.Minute, "all know it", func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.levels().Level == fleetlevel.Known })
	})
}

// diskHolds reports whether a text is in a file of a host's data directory.
func (h *testHost) diskHolds(text string) (found bool) {
	h.t.Helper()
	err := filepath.WalkDir(h.cfg.DataDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, []byte(text))
		return err
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return found
}

func (h *fleetHost) hasSecret(name string) bool {
	_, ok := h.loop.Cache.Get(objects.ResourceSecrets, "default", name)
	return ok
}

func TestSecretsGoWhereTheyAreNeeded(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, user, other := f.hosts[1], f.hosts[2], f.hosts[3]
		door.apply(loginOf)
		door.apply(otherLogin)
		door.apply(webWithLogin("busybox", "kubernetes.io/hostname: host-03"))
		took := f.within(10*time.Second, "web runs there", func() bool { return len(user.running()) == 1 })
		t.Logf("runs after %s", took)
		for _, reason := range []string{"Failed", "FailedMount", "ContentNotReceived"} {
			if told := user.eventsOf(reason); len(told) > 0 {
				t.Errorf("%s: %q", reason, told)
			}
		}
		f.within(10*time.Second, "the other door has both", func() bool { return f.hosts[0].hasSecret("login") && f.hosts[0].hasSecret("other") })
		if !user.hasSecret("login") || user.hasSecret("other") || other.hasSecret("login") {
			t.Error("the Secrets are not exactly where they are needed")
		}
		if other.diskHolds(loginValue) || other.diskHolds("b3Blbi1zZXNhbWU") {
			t.Error("a host that does not need a Secret has it on its disk")
		}
		user.kill()
		user.boot()
		f.within(time.Minute, "it is back", f.allReady)
		if !user.hasSecret("login") || len(user.running()) != 1 {
			t.Error("after a restart the Secret is gone, or the pod")
		}
		if err := door.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.within(5*time.Minute, "it goes when nobody needs it", func() bool { return !user.hasSecret("login") })
	})
}

// An update may bring a new Secret, and a rollback the old one.
func TestSecretsFollowAnUpdate(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, user := f.hosts[0], f.hosts[2]
		door.apply(loginOf)
		door.apply(otherLogin)
		door.apply(webWithLogin("busybox", "disktype: ssd"))
		f.within(time.Minute, "web runs everywhere", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(4, 4) }) })
		door.apply(strings.ReplaceAll(webWithLogin("busybox:2", "disktype: ssd"), "{name: login}", "{name: other}"))
		f.within(5*time.Minute, "it is updated", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.runs("busybox:2") && h.webReady(4, 4) && h.hasSecret("other") })
		})
		if told := user.eventsOf("Failed"); len(told) > 0 {
			t.Errorf("%q", told)
		}
	})
}

// A host's own word does not bring it a Secret that is for hosts with a restricted label.
func TestRestrictedLabelsComeFromTheAPI(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, false, func(t *testing.T, f *testFleet) {
		door, thief, inner := f.hosts[0], f.hosts[2], f.hosts[3]
		door.apply(loginOf)
		door.apply(webWithLogin("busybox", nodes.RestrictedPrefix+"zone: inner"))
		f.within(time.Minute, "web runs where the label is configured", func() bool { return len(inner.running()) == 1 })
		id := inner.running()[0].ID
		f.raise()
		f.within(2*time.Minute, "the others lose the Secret", func() bool { return !thief.hasSecret("login") })
		if now := inner.running(); len(now) != 1 || now[0].ID != id || !inner.hasSecret("login") {
			t.Errorf("the raise has changed what runs: %+v", now)
		}
		f.within(10*time.Minute, "nothing of it is left on their disks", func() bool { return !thief.diskHolds("b3Blbi1zZXNhbWU") })
		thief.kill()
		thief.cfg.Node.Labels[nodes.RestrictedPrefix+"zone"] = "inner"
		thief.boot()
		f.within(time.Minute, "it is back", f.allReady)
		thief.after(time.Minute)
		if len(thief.running()) != 0 || thief.hasSecret("login") {
			t.Error("a label in its own configuration has brought a host the DaemonSet and its Secret")
		}
		if err := door.changeNodeOf("host-03", func(n *corev1.Node) { n.Labels[nodes.RestrictedPrefix+"zone"] = "inner" }); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "a label from the API does", func() bool { return len(thief.running()) == 1 && thief.hasSecret("login") })
	})
}

// A pod that belongs to no DaemonSet gets its Secret if a door has sent it to its host, and not on its host's own word.
func TestSecretsOfBarePods(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, plain := f.hosts[0], f.hosts[2]
		door.apply(loginOf)
		pod := func(name string) *corev1.Pod {
			return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Spec: corev1.PodSpec{
				NodeName: plain.cfg.Node.Name, HostNetwork: true,
				Containers: []corev1.Container{{Name: "look", Image: "busybox:1", EnvFrom: []corev1.EnvFromSource{
					{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}},
				}}},
			}}
		}
		create := func(p *corev1.Pod) {
			t.Helper()
			manifest.Default(p)
			if _, err := plain.write(api.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, Create: true}); err != nil {
				t.Fatal(err)
			}
		}
		own, sent := pod("own"), pod("sent")
		create(own)
		plain.after(time.Minute)
		if plain.hasSecret("login") || len(plain.running()) != 0 {
			t.Error("a host that invents a pod gets the Secret that it names")
		}
		if err := door.loop.Fleet.Vouch(plain.cfg.Node.Name, sent); err != nil {
			t.Fatal(err)
		}
		create(sent)
		f.within(time.Minute, "a pod that a door has sent does", func() bool { return plain.hasSecret("login") && len(plain.running()) == 2 })
	})
}

// When the fleet is raised, doors write all ConfigMaps and Secrets anew. No pod restarts, also if a change of them would restart it.
func TestTheRaiseRestartsNothing(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, false, func(t *testing.T, f *testFleet) {
		f.hosts[0].apply(loginOf)
		text := webWithLogin("busybox", "disktype: ssd")
		f.hosts[0].apply(strings.Replace(text, "{name: web}\n", "{name: web, annotations: {picket.io/restart-on-config: \"true\"}}\n", 1))
		f.within(time.Minute, "web runs everywhere", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(4, 4) }) })
		ids := func() (list []string) {
			for _, h := range f.hosts {
				for _, c := range h.running() {
					list = append(list, c.ID)
				}
			}
			return list
		}
		before := ids()
		f.raise()
		f.hosts[0].after(10 * time.Minute)
		if now := ids(); len(before) != 4 || !slices.Equal(now, before) {
			t.Errorf("%q ran before, and %q now", before, now)
		}
		f.hosts[1].apply(strings.Replace(loginOf, loginValue, "abracadabra", 1))
		f.within(5*time.Minute, "a change restarts them", func() bool {
			now := ids()
			return len(now) == 4 && !slices.ContainsFunc(now, func(id string) bool { return slices.Contains(before, id) })
		})
	})
}

// A host that does not have a Secret cannot tell from its version whether a guess is right.
func TestVersionsTellNothingOfSecrets(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		f.within(time.Minute, "doors have the key", func() bool {
			key, _ := f.hosts[1].loop.Store.Get(objects.HashKey)
			return len(key.Body) > 0
		})
		f.hosts[1].apply(loginOf)
		f.within(time.Minute, "all know the Secret and the key", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				_, secret := h.loop.Store.Get("Secret/default/login")
				_, key := h.loop.Store.Get(objects.HashKey)
				return secret && key
			})
		})
		o, _ := f.hosts[1].loop.Cache.Get(objects.ResourceSecrets, "default", "login")
		known, _ := f.hosts[3].loop.Store.Get("Secret/default/login")
		if guess := manifest.Hash(o.(*corev1.Secret)); known.Version.Hash == guess || !known.Withheld {
			t.Errorf("the version %x is that of the guess", known.Version.Hash)
		}
		if key, ok := f.hosts[3].loop.Store.Get(objects.HashKey); !ok || len(key.Body) > 0 {
			t.Error("a plain host has the key of versions, or does not know of it")
		}
	})
}

func TestADoorThatBecomesPlainForgetsSecrets(t *testing.T) {
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		f.hosts[0].apply(loginOf)
		two := f.hosts[1]
		f.within(time.Minute, "every door has it", func() bool { return two.hasSecret("login") })
		two.certify(false)
		f.within(10*time.Minute, "it is gone", func() bool { return !two.hasSecret("login") })
	})
}

// When no host is a door any more, those that were keep what nobody else has. The next door gets it from them.
func TestTheLastDoorKeepsSecrets(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		one, two, next := f.hosts[0], f.hosts[1], f.hosts[3]
		one.apply(loginOf)
		f.within(time.Minute, "every door has it", func() bool { return two.hasSecret("login") })
		one.certify(false)
		two.certify(false)
		time.Sleep(time.Hour)
		if one.loop.Fleet.SelfIsDoor() || two.loop.Fleet.SelfIsDoor() || !one.hasSecret("login") && !two.hasSecret("login") {
			t.Fatal("the Secret is lost, or a host is still a door")
		}
		if told := append(one.eventsOf("NotForgotten"), two.eventsOf("NotForgotten")...); len(told) == 0 || !strings.Contains(told[0], "no other door is reachable") {
			t.Errorf("%q", told)
		}
		next.certify(true)
		f.within(10*time.Minute, "the next door has it", func() bool { return next.hasSecret("login") })
		f.within(20*time.Minute, "the others forget it", func() bool { return !one.hasSecret("login") && !two.hasSecret("login") })
		if o, _ := next.loop.Cache.Get(objects.ResourceSecrets, "default", "login"); o == nil || string(o.(*corev1.Secret).Data["password"]) != loginValue {
			t.Error("the Secret is lost")
		}
	})
}
