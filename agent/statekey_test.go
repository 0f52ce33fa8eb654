package agent

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withLogin runs a raised host by itself, with a pod that has the Secret login in its environment.
func withLogin(t *testing.T, f func(t *testing.T, h *testHost)) {
	t.Helper()
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(loginOf)
		h.apply(webWithLogin("busybox", "disktype: ssd"))
		h.after(time.Minute)
		if !h.showsLogin() {
			t.Fatal("the Secret is not on the disk at first: the test shows nothing")
		}
		if err := h.do(func() error { return h.loop.levels.UpgradeFormatLevel(fleetlevel.Known, "ana") }); err != nil {
			t.Fatal(err)
		}
		h.after(15 * time.Minute)
		f(t, h)
	})
}

// showsLogin reports whether the value of the Secret login is readable in a file of DataDir.
func (h *testHost) showsLogin() bool {
	h.t.Helper()
	return h.diskHolds(loginValue) || h.diskHolds(strings.TrimRight(base64.StdEncoding.EncodeToString([]byte(loginValue)), "=")[:len(loginValue)])
}

func (h *testHost) hasLogin() bool {
	_, ok := h.loop.Cache.Get(objects.ResourceSecrets, "default", "login")
	return ok
}

// restart starts the agent anew after a change of its files. The pod must run on.
func (h *testHost) restart(change func(key string)) {
	h.t.Helper()
	ran := h.running()
	h.stop()
	change(h.cfg.generatedStateKey())
	h.boot()
	h.after(time.Minute)
	if now := h.running(); len(ran) != 1 || len(now) != 1 || now[0].ID != ran[0].ID {
		h.t.Errorf("the pod does not run on: %+v", now)
	}
}

func mustRead(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func mustWrite(t *testing.T, path string, text []byte, mode os.FileMode) {
	t.Helper()
	if err := os.WriteFile(path, text, mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func newStateKey(t *testing.T) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), pki.FileStateKey)
	if _, err := pki.FirstStateKey(path, time.Now()); err != nil {
		t.Fatal(err)
	}
	return mustRead(t, path)
}

// A Secret from before the fleet was raised is encrypted too, and its earlier versions are.
func TestSecretsAreEncryptedInTheState(t *testing.T) {
	withLogin(t, func(t *testing.T, h *testHost) {
		if h.showsLogin() {
			t.Error("the Secret is readable in a file")
		}
		if told := h.eventsOf("StateKeyMade"); len(told) != 1 || !strings.Contains(told[0], h.cfg.generatedStateKey()) {
			t.Errorf("about the key is told: %q", told)
		}
		h.restart(func(string) {})
		if !h.hasLogin() || h.showsLogin() || len(h.eventsOf("StateKeyMade")) != 0 {
			t.Error("after a restart the Secret is gone, or readable")
		}
	})
}

// A host by itself that has lost its key says so, and loses nothing that comes back with the key.
func TestALostStateKey(t *testing.T) {
	withLogin(t, func(t *testing.T, h *testHost) {
		var old []byte
		h.restart(func(key string) {
			old = mustRead(t, key)
			if err := os.Remove(key); err != nil {
				t.Fatal(err)
			}
		})
		said := h.complaintOf(condition.SecretsLocked.Type)
		for _, want := range []string{"Secret/default/login", h.cfg.generatedStateKey(), strings.Fields(strings.Split(string(old), "# ")[2])[0]} {
			if !strings.Contains(said, strings.TrimSuffix(want, ",")) {
				t.Errorf("%q does not name %s", said, want)
			}
		}
		if h.hasLogin() || len(h.eventsOf("SecretsLocked")) != 1 {
			t.Errorf("told is %q", h.eventsOf("SecretsLocked"))
		}
		h.apply(otherLogin)
		h.after(15 * time.Minute)
		h.restart(func(key string) { mustWrite(t, key, append(mustRead(t, key), old...), 0o600) })
		if _, ok := h.loop.Cache.Get(objects.ResourceSecrets, "default", "other"); !ok || !h.hasLogin() || h.complaintOf(condition.SecretsLocked.Type) != "" {
			t.Errorf("with both keys there is still %q", h.complaintOf(condition.SecretsLocked.Type))
		}
	})
}

// Without the key, the Secret can also be applied again.
func TestALockedSecretIsAppliedAgain(t *testing.T) {
	withLogin(t, func(t *testing.T, h *testHost) {
		h.restart(func(key string) { mustWrite(t, key, newStateKey(t), 0o600) })
		if h.hasLogin() || h.complaintOf(condition.SecretsLocked.Type) == "" {
			t.Fatal("a wrong key opens the Secret")
		}
		h.apply(loginOf)
		if !h.hasLogin() || h.complaintOf(condition.SecretsLocked.Type) != "" {
			t.Errorf("there is still %q", h.complaintOf(condition.SecretsLocked.Type))
		}
	})
}

func TestAStateKeyIsReplaced(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, replace := range map[string]func(t *testing.T, h *testHost, key string){
		"in its file": func(t *testing.T, _ *testHost, key string) {
			mustWrite(t, key, append(newStateKey(t), mustRead(t, key)...), 0o600)
		},
		"by another file": func(t *testing.T, h *testHost, _ string) {
			h.cfg.StateKey = filepath.Join(t.TempDir(), "key")
			mustWrite(t, h.cfg.StateKey, newStateKey(t), 0o600)
		},
		"by a credential": func(t *testing.T, _ *testHost, _ string) {
			dir := t.TempDir()
			t.Setenv("CREDENTIALS_DIRECTORY", dir)
			mustWrite(t, filepath.Join(dir, pki.FileStateKey), newStateKey(t), 0o400)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLogin(t, func(t *testing.T, h *testHost) {
				former := mustRead(t, h.cfg.generatedStateKey())
				h.restart(func(key string) { replace(t, h, key) })
				h.after(time.Minute)
				if told := h.eventsOf("StateKeyReplaced"); !h.hasLogin() || len(told) != 1 || !strings.Contains(told[0], " in "+h.cfg.generatedStateKey()) {
					t.Errorf("told is %q", told)
				}
				h.restart(func(key string) {
					if left, ok := strings.CutSuffix(string(mustRead(t, key)), string(former)); ok && left != "" {
						mustWrite(t, key, []byte(left), 0o600)
					} else if err := os.Remove(key); err != nil {
						t.Fatal(err)
					}
				})
				if !h.hasLogin() || file.Exists(h.cfg.generatedStateKey()) != (name == "in its file") {
					t.Error("without the former key the Secret is gone, or another key was made")
				}
			})
		})
	}
}

func TestAStateKeyThatOthersCanRead(t *testing.T) {
	withLogin(t, func(t *testing.T, h *testHost) {
		h.restart(func(key string) { mustWrite(t, key, mustRead(t, key), 0o644) })
		if told := h.eventsOf("InvalidStateKey"); h.hasLogin() || len(told) != 1 || !strings.Contains(told[0], "chmod 600") {
			t.Errorf("told is %q", told)
		}
		h.restart(func(key string) { mustWrite(t, key, mustRead(t, key), 0o600) })
		if !h.hasLogin() {
			t.Error("the Secret is gone")
		}
	})
}

// In a fleet the other hosts give back what a host cannot decrypt.
func TestAStateKeyIsLostInAFleet(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.raise()
		one := f.hosts[0]
		for i := range 300 { // so that it does not come along with others
			one.apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}}", i))
		}
		one.apply(loginOf)
		f.within(time.Minute, "both have it", func() bool { return f.hosts[1].hasLogin() })
		one.kill()
		if err := os.Remove(one.cfg.generatedStateKey()); err != nil {
			t.Fatal(err)
		}
		one.boot()
		f.within(time.Minute, "it has the Secret again", func() bool { return one.hasLogin() && one.complaintOf(condition.SecretsLocked.Type) == "" })
	})
}

// What a host by itself has encrypted goes with it into a fleet, if its key is there.
func TestEncryptedSecretsGoIntoAFleet(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.raise()
		h := f.prepare("host-02", true)
		certify(t, h.cfg, nil)
		h.testHost.boot()
		if err := h.do(func() error { return h.loop.levels.UpgradeFormatLevel(fleetlevel.Known, "ana") }); err != nil {
			t.Fatal(err)
		}
		h.apply(loginOf)
		h.stop()
		key := mustRead(t, h.cfg.generatedStateKey())
		h.certify(true)
		f.hosts = append(f.hosts, h)
		mustWrite(t, h.cfg.generatedStateKey(), newStateKey(t), 0o600)
		h.boot()
		f.within(5*time.Minute, "it names what is locked", func() bool {
			return slices.ContainsFunc(h.eventsOf("NotTakenAlong"), func(text string) bool { return strings.Contains(text, "Secret/default/login") })
		})
		h.kill()
		mustWrite(t, h.cfg.generatedStateKey(), append(newStateKey(t), key...), 0o600)
		h.boot()
		f.within(5*time.Minute, "the fleet has it", func() bool { return f.hosts[0].hasLogin() })
	})
}
