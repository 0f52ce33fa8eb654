package store

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withLogin runs a host by itself, with a pod that has the Secret login in its environment.
func withLogin(t *testing.T, f func(t *testing.T, h *agenttest.Host)) {
	t.Helper()
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.LoginOf)
		h.Apply(agenttest.WebWithLogin("busybox", "disktype: ssd"))
		h.After(15 * time.Minute)
		f(t, h)
	})
}

// showsLogin reports whether the value of the Secret login is readable in a file of DataDir.
func showsLogin(h *agenttest.Host) bool {
	h.T.Helper()
	return h.DiskHolds(agenttest.LoginValue) || h.DiskHolds(strings.TrimRight(base64.StdEncoding.EncodeToString([]byte(agenttest.LoginValue)), "=")[:len(agenttest.LoginValue)])
}

func hasLogin(h *agenttest.Host) bool {
	_, ok := h.Loop.Cache.Get(objects.ResourceSecrets, "default", "login")
	return ok
}

// restart starts the agent anew after a change of its files. The pod must run on.
func restart(h *agenttest.Host, change func(key string)) {
	h.T.Helper()
	ran := h.Running()
	h.Stop()
	change(h.Config.GeneratedStateKey())
	h.Boot()
	h.After(time.Minute)
	if now := h.Running(); len(ran) != 1 || len(now) != 1 || now[0].ID != ran[0].ID {
		h.T.Errorf("the pod does not run on: %+v", now)
	}
}

func newStateKey(t *testing.T) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), pki.FileStateKey)
	if _, err := pki.FirstStateKey(path, time.Now()); err != nil {
		t.Fatal(err)
	}
	return agenttest.MustRead(t, path)
}

// A Secret from before the fleet was raised is encrypted too, and its earlier versions are.
func TestSecretsAreEncryptedInTheState(t *testing.T) {
	withLogin(t, func(t *testing.T, h *agenttest.Host) {
		if showsLogin(h) {
			t.Error("the Secret is readable in a file")
		}
		if told := h.EventsOf("StateKeyMade"); len(told) != 1 || !strings.Contains(told[0], h.Config.GeneratedStateKey()) {
			t.Errorf("about the key is told: %q", told)
		}
		restart(h, func(string) {})
		if !hasLogin(h) || showsLogin(h) || len(h.EventsOf("StateKeyMade")) != 0 {
			t.Error("after a restart the Secret is gone, or readable")
		}
	})
}

// A host by itself that has lost its key says so, and loses nothing that comes back with the key.
func TestALostStateKey(t *testing.T) {
	withLogin(t, func(t *testing.T, h *agenttest.Host) {
		var old []byte
		restart(h, func(key string) {
			old = agenttest.MustRead(t, key)
			if err := os.Remove(key); err != nil {
				t.Fatal(err)
			}
		})
		said := h.ComplaintOf(condition.SecretsLocked.Type)
		for _, want := range []string{"Secret/default/login", h.Config.GeneratedStateKey(), strings.Fields(strings.Split(string(old), "# ")[2])[0]} {
			if !strings.Contains(said, strings.TrimSuffix(want, ",")) {
				t.Errorf("%q does not name %s", said, want)
			}
		}
		if hasLogin(h) || len(h.EventsOf("SecretsLocked")) != 1 {
			t.Errorf("told is %q", h.EventsOf("SecretsLocked"))
		}
		h.Apply(agenttest.OtherLogin)
		h.After(15 * time.Minute)
		restart(h, func(key string) { agenttest.MustWrite(t, key, append(agenttest.MustRead(t, key), old...), 0o600) })
		if _, ok := h.Loop.Cache.Get(objects.ResourceSecrets, "default", "other"); !ok || !hasLogin(h) || h.ComplaintOf(condition.SecretsLocked.Type) != "" {
			t.Errorf("with both keys there is still %q", h.ComplaintOf(condition.SecretsLocked.Type))
		}
	})
}

// Without the key, the Secret can also be applied again.
func TestALockedSecretIsAppliedAgain(t *testing.T) {
	withLogin(t, func(t *testing.T, h *agenttest.Host) {
		restart(h, func(key string) { agenttest.MustWrite(t, key, newStateKey(t), 0o600) })
		if hasLogin(h) || h.ComplaintOf(condition.SecretsLocked.Type) == "" {
			t.Fatal("a wrong key opens the Secret")
		}
		h.Apply(agenttest.LoginOf)
		if !hasLogin(h) || h.ComplaintOf(condition.SecretsLocked.Type) != "" {
			t.Errorf("there is still %q", h.ComplaintOf(condition.SecretsLocked.Type))
		}
	})
}

func TestAStateKeyIsReplaced(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, replace := range map[string]func(t *testing.T, h *agenttest.Host, key string){
		"in its file": func(t *testing.T, _ *agenttest.Host, key string) {
			agenttest.MustWrite(t, key, append(newStateKey(t), agenttest.MustRead(t, key)...), 0o600)
		},
		"by another file": func(t *testing.T, h *agenttest.Host, _ string) {
			h.Config.StateKey = filepath.Join(t.TempDir(), "key")
			agenttest.MustWrite(t, h.Config.StateKey, newStateKey(t), 0o600)
		},
		"by a credential": func(t *testing.T, _ *agenttest.Host, _ string) {
			dir := t.TempDir()
			t.Setenv("CREDENTIALS_DIRECTORY", dir)
			agenttest.MustWrite(t, filepath.Join(dir, pki.FileStateKey), newStateKey(t), 0o400)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLogin(t, func(t *testing.T, h *agenttest.Host) {
				former := agenttest.MustRead(t, h.Config.GeneratedStateKey())
				restart(h, func(key string) { replace(t, h, key) })
				h.After(time.Minute)
				if told := h.EventsOf("StateKeyReplaced"); !hasLogin(h) || len(told) != 1 || !strings.Contains(told[0], " in "+h.Config.GeneratedStateKey()) {
					t.Errorf("told is %q", told)
				}
				restart(h, func(key string) {
					if left, ok := strings.CutSuffix(string(agenttest.MustRead(t, key)), string(former)); ok && left != "" {
						agenttest.MustWrite(t, key, []byte(left), 0o600)
					} else if err := os.Remove(key); err != nil {
						t.Fatal(err)
					}
				})
				if !hasLogin(h) || file.Exists(h.Config.GeneratedStateKey()) != (name == "in its file") {
					t.Error("without the former key the Secret is gone, or another key was made")
				}
			})
		})
	}
}

func TestAStateKeyThatOthersCanRead(t *testing.T) {
	withLogin(t, func(t *testing.T, h *agenttest.Host) {
		restart(h, func(key string) { agenttest.MustWrite(t, key, agenttest.MustRead(t, key), 0o644) })
		if told := h.EventsOf("InvalidStateKey"); hasLogin(h) || len(told) != 1 || !strings.Contains(told[0], "chmod 600") {
			t.Errorf("told is %q", told)
		}
		restart(h, func(key string) { agenttest.MustWrite(t, key, agenttest.MustRead(t, key), 0o600) })
		if !hasLogin(h) {
			t.Error("the Secret is gone")
		}
	})
}

// In a fleet the other hosts give back what a host cannot decrypt.
func TestAStateKeyIsLostInAFleet(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one := f.Hosts[0]
		for i := range 300 { // so that it does not come along with others
			one.Apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}}", i))
		}
		one.Apply(agenttest.LoginOf)
		f.Within(time.Minute, "both have it", func() bool { return hasLogin(f.Hosts[1].Host) })
		one.Kill()
		if err := os.Remove(one.Config.GeneratedStateKey()); err != nil {
			t.Fatal(err)
		}
		one.Boot()
		f.Within(time.Minute, "it has the Secret again", func() bool { return hasLogin(one.Host) && one.ComplaintOf(condition.SecretsLocked.Type) == "" })
	})
}

// What a host by itself has encrypted goes with it into a fleet, if its key is there.
func TestEncryptedSecretsGoIntoAFleet(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Prepare("host-02", true)
		agenttest.Certify(t, h.Config, nil)
		h.Host.Boot()
		h.Apply(agenttest.LoginOf)
		h.Stop()
		key := agenttest.MustRead(t, h.Config.GeneratedStateKey())
		h.Certify(true)
		f.Hosts = append(f.Hosts, h)
		agenttest.MustWrite(t, h.Config.GeneratedStateKey(), newStateKey(t), 0o600)
		h.Boot()
		f.Within(5*time.Minute, "it names what is locked", func() bool {
			return slices.ContainsFunc(h.EventsOf("NotTakenAlong"), func(text string) bool { return strings.Contains(text, "Secret/default/login") })
		})
		h.Kill()
		agenttest.MustWrite(t, h.Config.GeneratedStateKey(), append(newStateKey(t), key...), 0o600)
		h.Boot()
		f.Within(5*time.Minute, "the fleet has it", func() bool { return hasLogin(f.Hosts[0].Host) })
	})
}
