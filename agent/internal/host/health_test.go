package host

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
)

func TestIdleHostReportsThatItCannotSave(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.After(time.Minute)
		if got := len(h.Node().Status.Conditions); got != 4 {
			t.Fatalf("a healthy host has the conditions %s", conditionsText(h.Node()))
		}
		agenttest.MustSucceed(t, os.WriteFile(h.Config.Runtime.PodLogs, nil, 0o600))
		h.ExpectCondition(condition.StorageFailed.Type, "not a directory: cannot write to runtime.podLogs")
		agenttest.MustSucceed(t, os.Remove(h.Config.Runtime.PodLogs))
		h.ExpectCondition(condition.StorageFailed.Type, "")
	})
}

// Conditions travel in the host's Report, which must be saved first.
func TestOtherHostsSeeThatAHostCannotSave(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		affected, other := f.Hosts[0], f.Hosts[1]
		agenttest.MustSucceed(t, affected.Loop.Fleet.DB.Close())
		affected.Loop.Hosts.ReportProblem(t.Context(), condition.RestartNeeded, "ConfigurationChanged", nodes.MessageOf(errors.New("a change to save")))
		affected.ExpectCondition(condition.StorageFailed.Type, "database not open")
		other.ExpectCondition(condition.StorageFailed.Type, "cannot save this host's Node")
	})
}

func TestPersistentErrorIsACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Loop.LocalPods.Pods.Records.Dir = os.DevNull
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.ExpectCondition(condition.OperationFailing.Type, "default/web")
		agenttest.MustSucceed(t, h.Do(func() error {
			h.Loop.LocalPods.Pods.Records.Dir = agent.DataDir(h.Config.DataDir).PodsDir()
			return nil
		}))
		h.ExpectCondition(condition.OperationFailing.Type, "")
	})
}

func TestAuditLogThatFailsIsACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Config.Audit.File = filepath.Join(h.Dir, "audit.log")
		agenttest.MustSucceed(t, os.Mkdir(h.Config.Audit.File, 0o700))
		h.Stop()
		h.Boot()
		h.ExpectCondition(condition.AuditLogFailed.Type, "audit.log: is a directory")
		agenttest.MustSucceed(t, os.Remove(h.Config.Audit.File))
		h.ExpectCondition(condition.AuditLogFailed.Type, "")
		if text, err := os.ReadFile(h.Config.Audit.File); !strings.HasSuffix(string(text), "auditing=resumes seq=2 missing=1\n") {
			t.Errorf("%s %v", text, err)
		}
	})
}

func TestUnreadableObjectIsACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		agenttest.MustSucceed(t, h.Do(func() error {
			stored, err := h.Loop.Store.PutAll([]cluster.Write{
				{Key: "DaemonSet/default/web", Body: []byte("{")},
				{Key: "KindOfANewerRelease/default/other", Body: []byte("{}")},
			})
			h.Loop.ApplyAll(stored)
			return err
		}))
		h.ExpectCondition(condition.StateDamaged.Type, "default/web")
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.ExpectCondition(condition.StateDamaged.Type, "")
	})
}

func TestContainersOfAnUnknownDaemonSetAreACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Stop()
		agenttest.MustSucceed(t, errors.Join(os.RemoveAll(agent.DataDir(h.Config.DataDir).PodsDir()), os.Remove(filepath.Join(h.Dir, "state.db"))))
		h.Boot()
		h.ExpectCondition(condition.UnmanagedContainers.Type, "default/web")
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.ExpectCondition(condition.UnmanagedContainers.Type, "")
	})
}

func TestInvalidKeyFilesAreConditions(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		h.Config.StateKey = filepath.Join(h.Dir, "missing.key")
		h.Config.Dashboard = agent.DashboardConfig{Listen: ":0", Certificate: filepath.Join(h.Dir, "missing.crt")}
		h.Boot()
		h.ExpectCondition(condition.StateKeyInvalid.Type, "missing.key")
		h.ExpectCondition(condition.DashboardCertificateInvalid.Type, "missing.crt")
	})
}

func TestInvalidGossipKeysAreACondition(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Kill()
		_, err := pki.FirstGossipKey(h.Dir, time.Now())
		agenttest.MustSucceed(t, err)
		path := filepath.Join(h.Dir, pki.FileGossipKeys)
		h.Config.Cluster.GossipKeys = path
		h.Boot()
		valid := agenttest.MustRead(t, path)
		for _, damage := range []func(){func() { agenttest.MustWrite(t, path, []byte("half"), 0o600) }, func() { agenttest.MustSucceed(t, os.Remove(path)) }} {
			damage()
			h.ExpectCondition(condition.GossipKeysInvalid.Type, pki.FileGossipKeys)
			agenttest.MustWrite(t, path, valid, 0o600)
			h.ExpectCondition(condition.GossipKeysInvalid.Type, "")
		}
	})
}

func TestArchiveThatCannotBeImportedIsACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Fake.SetFail("import", errors.New("web.tar: unexpected EOF"))
		h.ExpectCondition(condition.ImageImportFailed.Type, "web.tar")
		h.Fake.SetFail("import", nil)
		h.ExpectCondition(condition.ImageImportFailed.Type, "")
	})
}

func TestUnusableDefaultRuntimeIsACondition(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Fake.SetFail("default runtime", errors.New("its program is missing"))
		h.ExpectCondition(condition.DefaultRuntimeUnusable.Type, "its program is missing")
		h.Fake.SetFail("default runtime", nil)
		h.ExpectCondition(condition.DefaultRuntimeUnusable.Type, "")
	})
}
