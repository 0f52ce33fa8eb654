package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/runtime"
)

const printedSecret = "printed-by-a-probe"

// hostsWithPrintedSecret returns the hosts whose state file has printedSecret, also in a free page.
func hostsWithPrintedSecret(f *agenttest.Fleet) (names string) {
	for _, h := range f.Hosts {
		content, err := os.ReadFile(filepath.Join(h.Dir, "state.db"))
		f.Must(err)
		if bytes.Contains(content, []byte(printedSecret)) {
			names += " " + h.Config.Node.Name
		}
	}
	return strings.TrimSpace(names)
}

func TestOutputOfAProbeStaysOnItsHostUntilTheDeletion(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		f.Canary.Fake.SetExec(func(_ string, e runtime.ExecConfig) (int, error) {
			_, err := fmt.Fprint(e.Stdout, printedSecret)
			return 1, err
		})
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateSoak))
		got := f.ExpectFailure(reasons.RolledBack, "on host-02: the pod was not ready: readiness probe failed: container web")
		f.Completes("busybox:1")

		path := route.FailureLog.Path(got.Host, "default", "web", fmt.Sprint(got.Revision))
		log, err := f.Client(f.Door, pki.Viewer).RESTClient().Get().AbsPath(path).DoRaw(t.Context())
		if err != nil || !strings.Contains(string(log), printedSecret) {
			t.Errorf("a viewer gets the log %q, %v", log, err)
		}
		if hosts := hostsWithPrintedSecret(f.Fleet); hosts != "host-02" {
			t.Errorf("the output is on the disks of %q, want only the canary", hosts)
		}

		f.Door.DeleteWeb()
		time.Sleep(15 * time.Minute)
		if hosts := hostsWithPrintedSecret(f.Fleet); hosts != "" {
			t.Errorf("after the deletion, the output is on the disks of %s", hosts)
		}
	})
}

func TestRecordsOfEarlierReleasesAreCleaned(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		const own = "readiness probe failed: container web"
		record := history.Record{ID: "earlier"}
		record.Namespace, record.DaemonSet, record.Number = "default", "gone", 3
		record.Replaces.Namespace, record.Replaces.DaemonSet, record.Replaces.Number = "default", "gone", 2
		record.Replaces.Cause = "revision 2 failed on host-02: the pod was not ready: " + own + ": " + printedSecret
		failed := record
		failed.ID, failed.Number, failed.Replaces = "failed", 2, history.Verdict{}
		first, err := objects.WriteChange(100, failed)
		f.Must(err)
		second, err := objects.WriteChange(101, record)
		f.Must(err)
		body, err := json.Marshal(map[string]objects.Failures{"failures": {{Cause: failure.Cause{Message: own + ": " + printedSecret}}}})
		f.Must(err)
		failures, err := objects.Failures{}.Write(agenttest.Web, uint64(f.Door.DaemonSet("web").Generation), cluster.Version{})
		f.Must(err)
		failures.Body, failures.Version.Hash = body, sha256.Sum256(body)
		f.Must(f.Door.Do(func() error { return f.Door.Loop.Commit([]cluster.Write{first, second, failures}) }))

		time.Sleep(2 * time.Second)
		if hosts := hostsWithPrintedSecret(f.Fleet); hosts != "host-01 host-02 host-03" {
			t.Fatalf("only %q have received the records", hosts)
		}
		list, err := f.Canary.Loop.Changelog.List(t.Context())
		if shown := fmt.Sprint(list); err != nil || !strings.Contains(shown, own) || strings.Contains(shown, printedSecret) {
			t.Errorf("before a door has cleaned it, the history is %s, %v", shown, err)
		}

		time.Sleep(15 * time.Minute)
		if hosts := hostsWithPrintedSecret(f.Fleet); hosts != "" {
			t.Errorf("the output is still on the disks of %s", hosts)
		}
		if shown := fmt.Sprint(commonHistory(f.Fleet)); !strings.Contains(shown, own) {
			t.Errorf("the history has lost the cause: %s", shown)
		}
	})
}
