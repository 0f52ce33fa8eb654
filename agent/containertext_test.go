package agent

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

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/runtime"
)

const printedSecret = "printed-by-a-probe"

// hostsWithPrintedSecret returns the hosts whose state file has printedSecret, also in a free page.
func (f *testFleet) hostsWithPrintedSecret() (names string) {
	for _, h := range f.hosts {
		content, err := os.ReadFile(filepath.Join(h.dir, "state.db"))
		f.must(err)
		if bytes.Contains(content, []byte(printedSecret)) {
			names += " " + h.cfg.Node.Name
		}
	}
	return strings.TrimSpace(names)
}

func TestOutputOfAProbeStaysOnItsHostUntilTheDeletion(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		f.canary.fake.SetExec(func(_ string, e runtime.ExecConfig) (int, error) {
			_, err := fmt.Fprint(e.Stdout, printedSecret)
			return 1, err
		})
		f.door.apply(lateWeb("busybox:2", "1", lateRollback+lateSoak))
		got := f.expectFailure(failure.RolledBack, "on host-02: the pod was not ready: readiness probe failed: container web")
		f.completes("busybox:1")

		path := route.FailureLog.Path(got.Host, "default", "web", fmt.Sprint(got.Revision))
		log, err := f.client(f.door, pki.Viewer).RESTClient().Get().AbsPath(path).DoRaw(t.Context())
		if err != nil || !strings.Contains(string(log), printedSecret) {
			t.Errorf("a viewer gets the log %q, %v", log, err)
		}
		if hosts := f.hostsWithPrintedSecret(); hosts != "host-02" {
			t.Errorf("the output is on the disks of %q, want only the canary", hosts)
		}

		f.door.deleteWeb()
		time.Sleep(15 * time.Minute)
		if hosts := f.hostsWithPrintedSecret(); hosts != "" {
			t.Errorf("after the deletion, the output is on the disks of %s", hosts)
		}
	})
}

func TestRecordsOfEarlierReleasesAreCleaned(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		const own = "readiness probe failed: container web"
		record := history.Record{ID: "earlier"}
		record.Namespace, record.DaemonSet, record.Number = "default", "gone", 3
		record.Replaces.Namespace, record.Replaces.DaemonSet, record.Replaces.Number = "default", "gone", 2
		record.Replaces.Cause = "revision 2 failed on host-02: the pod was not ready: " + own + ": " + printedSecret
		failed := record
		failed.ID, failed.Number, failed.Replaces = "failed", 2, history.Verdict{}
		first, err := objects.WriteChange(100, failed)
		f.must(err)
		second, err := objects.WriteChange(101, record)
		f.must(err)
		body, err := json.Marshal(map[string]objects.Failures{"failures": {{Cause: failure.Cause{Message: own + ": " + printedSecret}}}})
		f.must(err)
		failures, err := objects.Failures{}.Write(web, uint64(f.door.daemonSet("web").Generation), cluster.Version{})
		f.must(err)
		failures.Body, failures.Version.Hash = body, sha256.Sum256(body)
		f.must(f.door.do(func() error { return f.door.loop.Commit([]cluster.Write{first, second, failures}) }))

		time.Sleep(2 * time.Second)
		if hosts := f.hostsWithPrintedSecret(); hosts != "host-01 host-02 host-03" {
			t.Fatalf("only %q have received the records", hosts)
		}
		list, err := f.canary.loop.changelog.List(t.Context())
		if shown := fmt.Sprint(list); err != nil || !strings.Contains(shown, own) || strings.Contains(shown, printedSecret) {
			t.Errorf("before a door has cleaned it, the history is %s, %v", shown, err)
		}

		time.Sleep(15 * time.Minute)
		if hosts := f.hostsWithPrintedSecret(); hosts != "" {
			t.Errorf("the output is still on the disks of %s", hosts)
		}
		if shown := fmt.Sprint(f.commonHistory()); !strings.Contains(shown, own) {
			t.Errorf("the history has lost the cause: %s", shown)
		}
	})
}
