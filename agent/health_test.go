package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
)

// expectCondition waits for a condition of host-01 to contain want; for "" it waits for the condition to disappear.
func (h *testHost) expectCondition(kind corev1.NodeConditionType, want string) {
	h.t.Helper()
	for began := time.Now(); ; h.after(time.Second) {
		got := conditionOf(h.node(), kind).Message
		if (got == "") == (want == "") && strings.Contains(got, want) {
			return
		}
		if time.Since(began) > 45*time.Second {
			h.t.Fatalf("%s on %s is %q, want %q", kind, h.cfg.Node.Name, got, want)
		}
	}
}

func TestIdleHostReportsThatItCannotSave(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.after(time.Minute)
		if got := len(h.node().Status.Conditions); got != 4 {
			t.Fatalf("a healthy host has the conditions %s", conditionsText(h.node()))
		}
		mustSucceed(t, os.WriteFile(h.cfg.Runtime.PodLogs, nil, 0o600))
		h.expectCondition(condition.StorageFailed.Type, "not a directory: cannot write to runtime.podLogs")
		mustSucceed(t, os.Remove(h.cfg.Runtime.PodLogs))
		h.expectCondition(condition.StorageFailed.Type, "")
	})
}

// Conditions travel in the host's Report, which must be saved first.
func TestOtherHostsSeeThatAHostCannotSave(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.raise()
		affected, other := f.hosts[0], f.hosts[1]
		mustSucceed(t, affected.loop.Fleet.DB.Close())
		affected.loop.hosts.ReportProblem(t.Context(), condition.RestartNeeded, "ConfigurationChanged", nodes.MessageOf(errors.New("a change to save")))
		affected.expectCondition(condition.StorageFailed.Type, "database not open")
		other.expectCondition(condition.StorageFailed.Type, "cannot save this host's Node")
	})
}

func TestPersistentErrorIsACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.loop.localPods.Pods.Records.Dir = os.DevNull
		h.apply(webOf("busybox:1", ""))
		h.expectCondition(condition.OperationFailing.Type, "default/web")
		mustSucceed(t, h.do(func() error { h.loop.localPods.Pods.Records.Dir = h.cfg.data().podsDir(); return nil }))
		h.expectCondition(condition.OperationFailing.Type, "")
	})
}

func TestAuditLogThatFailsIsACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.cfg.Audit.File = filepath.Join(h.dir, "audit.log")
		mustSucceed(t, os.Mkdir(h.cfg.Audit.File, 0o700))
		h.stop()
		h.boot()
		h.expectCondition(condition.AuditLogFailed.Type, "audit.log: is a directory")
		mustSucceed(t, os.Remove(h.cfg.Audit.File))
		h.expectCondition(condition.AuditLogFailed.Type, "")
		if text, err := os.ReadFile(h.cfg.Audit.File); !strings.HasSuffix(string(text), "auditing=resumes seq=2 missing=1\n") {
			t.Errorf("%s %v", text, err)
		}
	})
}

func TestUnreadableObjectIsACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		mustSucceed(t, h.do(func() error {
			stored, err := h.loop.Store.PutAll([]cluster.Write{
				{Key: "DaemonSet/default/web", Body: []byte("{")},
				{Key: "KindOfANewerRelease/default/other", Body: []byte("{}")},
			})
			h.loop.ApplyAll(stored)
			return err
		}))
		h.expectCondition(condition.StateDamaged.Type, "default/web")
		h.apply(webOf("busybox:1", ""))
		h.expectCondition(condition.StateDamaged.Type, "")
	})
}

func TestContainersOfAnUnknownDaemonSetAreACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		h.stop()
		mustSucceed(t, errors.Join(os.RemoveAll(h.cfg.data().podsDir()), os.Remove(filepath.Join(h.dir, "state.db"))))
		h.boot()
		h.expectCondition(condition.UnmanagedContainers.Type, "default/web")
		h.apply(webOf("busybox:1", ""))
		h.expectCondition(condition.UnmanagedContainers.Type, "")
	})
}

func TestInvalidKeyFilesAreConditions(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.stop()
		h.cfg.StateKey = filepath.Join(h.dir, "missing.key")
		h.cfg.Dashboard = DashboardConfig{Listen: ":0", Certificate: filepath.Join(h.dir, "missing.crt")}
		h.boot()
		h.expectCondition(condition.StateKeyInvalid.Type, "missing.key")
		h.expectCondition(condition.DashboardCertificateInvalid.Type, "missing.crt")
	})
}

func TestInvalidGossipKeysAreACondition(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.kill()
		_, err := pki.FirstGossipKey(h.dir, time.Now())
		mustSucceed(t, err)
		path := filepath.Join(h.dir, pki.FileGossipKeys)
		h.cfg.Cluster.GossipKeys = path
		h.boot()
		valid := mustRead(t, path)
		for _, damage := range []func(){func() { mustWrite(t, path, []byte("half"), 0o600) }, func() { mustSucceed(t, os.Remove(path)) }} {
			damage()
			h.expectCondition(condition.GossipKeysInvalid.Type, pki.FileGossipKeys)
			mustWrite(t, path, valid, 0o600)
			h.expectCondition(condition.GossipKeysInvalid.Type, "")
		}
	})
}

func TestArchiveThatCannotBeImportedIsACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.fake.SetFail("import", errors.New("web.tar: unexpected EOF"))
		h.expectCondition(condition.ImageImportFailed.Type, "web.tar")
		h.fake.SetFail("import", nil)
		h.expectCondition(condition.ImageImportFailed.Type, "")
	})
}

func TestUnusableDefaultRuntimeIsACondition(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.fake.SetFail("default runtime", errors.New("its program is missing"))
		h.expectCondition(condition.DefaultRuntimeUnusable.Type, "its program is missing")
		h.fake.SetFail("default runtime", nil)
		h.expectCondition(condition.DefaultRuntimeUnusable.Type, "")
	})
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
