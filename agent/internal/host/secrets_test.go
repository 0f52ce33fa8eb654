package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestSecretsGoWhereTheyAreNeeded(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, user, other := f.Hosts[1], f.Hosts[2], f.Hosts[3]
		door.Apply(agenttest.LoginOf)
		door.Apply(agenttest.OtherLogin)
		door.Apply(agenttest.WebWithLogin("busybox", "kubernetes.io/hostname: host-03"))
		took := f.Within(10*time.Second, "web runs there", func() bool { return len(user.Running()) == 1 })
		t.Logf("runs after %s", took)
		for _, reason := range []string{"Failed", "FailedMount", "ContentNotReceived"} {
			if told := user.EventsOf(reason); len(told) > 0 {
				t.Errorf("%s: %q", reason, told)
			}
		}
		f.Within(10*time.Second, "the other door has both", func() bool { return f.Hosts[0].HasSecret("login") && f.Hosts[0].HasSecret("other") })
		if !user.HasSecret("login") || user.HasSecret("other") || other.HasSecret("login") {
			t.Error("the Secrets are not exactly where they are needed")
		}
		if other.DiskHolds(agenttest.LoginValue) || other.DiskHolds("b3Blbi1zZXNhbWU") {
			t.Error("a host that does not need a Secret has it on its disk")
		}
		user.Kill()
		user.Boot()
		f.Within(time.Minute, "it is back", f.AllReady)
		if !user.HasSecret("login") || len(user.Running()) != 1 {
			t.Error("after a restart the Secret is gone, or the pod")
		}
		if err := door.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		f.Within(5*time.Minute, "it goes when nobody needs it", func() bool { return !user.HasSecret("login") })
	})
}

// An update may bring a new Secret, and a rollback the old one.
func TestSecretsFollowAnUpdate(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, user := f.Hosts[0], f.Hosts[2]
		door.Apply(agenttest.LoginOf)
		door.Apply(agenttest.OtherLogin)
		door.Apply(agenttest.WebWithLogin("busybox", "disktype: ssd"))
		f.Within(time.Minute, "web runs everywhere", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(4, 4) }) })
		door.Apply(strings.ReplaceAll(agenttest.WebWithLogin("busybox:2", "disktype: ssd"), "{name: login}", "{name: other}"))
		f.Within(5*time.Minute, "it is updated", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.Runs("busybox:2") && h.WebReady(4, 4) && h.HasSecret("other")
			})
		})
		if told := user.EventsOf("Failed"); len(told) > 0 {
			t.Errorf("%q", told)
		}
	})
}

// A host's own word does not bring it a Secret that is for hosts with a restricted label.
func TestRestrictedLabelsComeFromTheAPI(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, labeled, configured := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		configured.Kill()
		configured.Config.Node.Labels[hostlabels.RestrictedPrefix+"zone"] = "inner"
		configured.Boot()

		door.Apply(agenttest.LoginOf)
		door.Apply(agenttest.WebWithLogin("busybox", hostlabels.RestrictedPrefix+"zone: inner"))
		if door.After(time.Minute); len(configured.Running()) != 0 || configured.HasSecret("login") {
			t.Error("a label in its own configuration has brought a host the DaemonSet and its Secret")
		}

		f.Must(door.ChangeNodeOf("host-03", func(n *corev1.Node) { n.Labels[hostlabels.RestrictedPrefix+"zone"] = "inner" }))
		f.Within(time.Minute, "a label from the API does", func() bool { return len(labeled.Running()) == 1 && labeled.HasSecret("login") })
	})
}

// A pod that belongs to no DaemonSet gets its Secret if a door has sent it to its host, and not on its host's own word.
func TestSecretsOfBarePods(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain := f.Hosts[0], f.Hosts[2]
		door.Apply(agenttest.LoginOf)
		pod := func(name string) *corev1.Pod {
			return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Spec: corev1.PodSpec{
				NodeName: plain.Config.Node.Name, HostNetwork: true,
				Containers: []corev1.Container{{Name: "look", Image: "busybox:1", EnvFrom: []corev1.EnvFromSource{
					{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}},
				}}},
			}}
		}
		create := func(p *corev1.Pod) {
			t.Helper()
			manifest.Default(p)
			if _, err := plain.Write(cache.Write{Resource: pods.Resource, Namespace: p.Namespace, Name: p.Name, Object: p, Create: true}); err != nil {
				t.Fatal(err)
			}
		}
		own, sent := pod("own"), pod("sent")
		create(own)
		plain.After(time.Minute)
		if plain.HasSecret("login") || len(plain.Running()) != 0 {
			t.Error("a host that invents a pod gets the Secret that it names")
		}
		if err := door.Loop.Fleet.Vouch(plain.Config.Node.Name, sent); err != nil {
			t.Fatal(err)
		}
		create(sent)
		f.Within(time.Minute, "a pod that a door has sent does", func() bool { return plain.HasSecret("login") && len(plain.Running()) == 2 })
	})
}

// When the fleet is raised, doors write all ConfigMaps and Secrets anew. No pod restarts, also if a change of them would restart it.
func TestTheRaiseRestartsNothing(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.LoginOf)
		text := agenttest.WebWithLogin("busybox", "disktype: ssd")
		f.Hosts[0].Apply(strings.Replace(text, "{name: web}\n", "{name: web, annotations: {picket.io/restart-on-config: \"true\"}}\n", 1))
		f.Within(time.Minute, "web runs everywhere", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(4, 4) }) })
		ids := func() (list []string) {
			for _, h := range f.Hosts {
				for _, c := range h.Running() {
					list = append(list, c.ID)
				}
			}
			return list
		}
		before := ids()
		f.Hosts[0].After(10 * time.Minute)
		if now := ids(); len(before) != 4 || !slices.Equal(now, before) {
			t.Errorf("%q ran before, and %q now", before, now)
		}
		f.Hosts[1].Apply(strings.Replace(agenttest.LoginOf, agenttest.LoginValue, "abracadabra", 1))
		f.Within(5*time.Minute, "a change restarts them", func() bool {
			now := ids()
			return len(now) == 4 && !slices.ContainsFunc(now, func(id string) bool { return slices.Contains(before, id) })
		})
	})
}

// A host that does not have a Secret cannot tell from its version whether a guess is right.
func TestVersionsTellNothingOfSecrets(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		f.Within(time.Minute, "doors have the key", func() bool {
			key, _ := f.Hosts[1].Loop.Store.Get(objects.HashKey)
			return len(key.Body) > 0
		})
		f.Hosts[1].Apply(agenttest.LoginOf)
		f.Within(time.Minute, "all know the Secret and the key", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				_, secret := h.Loop.Store.Get("Secret/default/login")
				_, key := h.Loop.Store.Get(objects.HashKey)
				return secret && key
			})
		})
		o, _ := f.Hosts[1].Loop.Cache.Get(objects.ResourceSecrets, "default", "login")
		known, _ := f.Hosts[3].Loop.Store.Get("Secret/default/login")
		if guess := manifest.Hash(o.(*corev1.Secret)); known.Version.Hash == guess || !known.Withheld {
			t.Errorf("the version %x is that of the guess", known.Version.Hash)
		}
		if key, ok := f.Hosts[3].Loop.Store.Get(objects.HashKey); !ok || len(key.Body) > 0 {
			t.Error("a plain host has the key of versions, or does not know of it")
		}
	})
}

func TestADoorThatBecomesPlainForgetsSecrets(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.LoginOf)
		two := f.Hosts[1]
		f.Within(time.Minute, "every door has it", func() bool { return two.HasSecret("login") })
		two.Certify(false)
		f.Within(10*time.Minute, "it is gone", func() bool { return !two.HasSecret("login") })
	})
}

// When no host is a door any more, those that were keep what nobody else has. The next door gets it from them.
func TestTheLastDoorKeepsSecrets(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		one, two, next := f.Hosts[0], f.Hosts[1], f.Hosts[3]
		one.Apply(agenttest.LoginOf)
		f.Within(time.Minute, "every door has it", func() bool { return two.HasSecret("login") })
		one.Certify(false)
		two.Certify(false)
		time.Sleep(time.Hour)
		if one.Loop.Fleet.SelfIsDoor() || two.Loop.Fleet.SelfIsDoor() || !one.HasSecret("login") && !two.HasSecret("login") {
			t.Fatal("the Secret is lost, or a host is still a door")
		}
		if told := append(one.EventsOf("NotForgotten"), two.EventsOf("NotForgotten")...); len(told) == 0 || !strings.Contains(told[0], "no other door is reachable") {
			t.Errorf("%q", told)
		}
		next.Certify(true)
		f.Within(10*time.Minute, "the next door has it", func() bool { return next.HasSecret("login") })
		f.Within(20*time.Minute, "the others forget it", func() bool { return !one.HasSecret("login") && !two.HasSecret("login") })
		if o, _ := next.Loop.Cache.Get(objects.ResourceSecrets, "default", "login"); o == nil || string(o.(*corev1.Secret).Data["password"]) != agenttest.LoginValue {
			t.Error("the Secret is lost")
		}
	})
}
