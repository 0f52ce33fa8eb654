package store

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// commonHistory returns the history that a viewer gets, which must be the same from every host.
func commonHistory(f *agenttest.Fleet) (list history.List) {
	f.T.Helper()
	time.Sleep(30 * time.Second)
	var first []byte
	for _, h := range f.Up() {
		body, err := f.Client(h, pki.Viewer).RESTClient().Get().AbsPath(route.History).DoRaw(f.T.Context())
		f.Must(err)
		if first == nil {
			first = body
		} else if string(body) != string(first) {
			f.T.Fatalf("%s answers\n%s\nand the first host\n%s", h.Config.Node.Name, body, first)
		}
	}
	f.Must(json.Unmarshal(first, &list))
	return list
}

func expectHistory(f *agenttest.Fleet, want ...string) {
	f.T.Helper()
	var got []string
	for _, c := range commonHistory(f).Changes {
		got = append(got, strings.Join(strings.Fields(fmt.Sprintln(c.Number, c.File, c.Outcome, c.Changed, c.Cause)), " "))
	}
	if got, want := strings.Join(got, "\n"), strings.Join(want, "\n"); got != want {
		f.T.Errorf("the history is\n%s\nwant\n%s", got, want)
	}
}

func TestHistoryOutlastsCorrectionDeletionAndRestart(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		const canary = agenttest.LateRollback + `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 30s`
		f.Door.File("/m/web.yaml", agenttest.WebUpdating("busybox:good", "1", canary))
		f.Completes("busybox:good")
		f.Door.File("/m/web.yaml", agenttest.WebUpdating("busybox:2", "1", canary))
		f.CrashCanary(78, f.Wants("busybox:good"))
		f.Completes("busybox:good")

		const advice = "3 of 3 pods run the restored revision 2 (now numbered 4). Correct the source of /m/web.yaml"
		if r := f.Door.Why().Rollout; !strings.Contains(r.Message, advice) || r.Command != "" {
			t.Errorf("after the rollback of a file: %+v", r)
		}
		if got := fmt.Sprint(f.Door.EventsOf(reasons.RolledBack)); !strings.Contains(got, "revision 3 (") || !strings.Contains(got, "to revision 2 (") {
			t.Errorf("the event lacks the numbers: %s", got)
		}

		f.Door.File("/m/web.yaml", agenttest.WebUpdating("busybox:3", "1", canary))
		f.Completes("busybox:3")
		f.Door.DeleteWeb()
		second := f.Add("host-04", true)
		f.Within(time.Minute, "the second door is ready", f.AllReady)
		f.Reboot(f.Door)
		f.Reboot(second)
		expectHistory(f.Fleet,
			"1 Complete [created with image busybox:1]",
			"2 /m/web.yaml Complete [annotation picket.io/on-failure added annotation picket.io/progress-deadline added "+
				"annotation picket.io/wave-soak added annotation picket.io/waves added image busybox:1 -> busybox:good]",
			"3 /m/web.yaml RolledBack [image busybox:good -> busybox:2] revision 3 failed on host-02: container web exited with code 78",
			"4 Complete [restored revision 2 image busybox:2 -> busybox:good]",
			"5 /m/web.yaml Complete [image busybox:good -> busybox:3]",
			"0 Deleted [deleted]",
		)
	})
}

// A user corrects a tag long before the progress deadline would fail its revision.
func TestHistoryHasTheCauseOfAQuicklyCorrectedChange(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		for _, h := range f.Hosts {
			h.Fake.SetFail("image busybox:typo", errors.New("no such tag"))
		}
		f.Door.Apply(agenttest.WebUpdating("busybox:typo", "1", ""))
		time.Sleep(20 * time.Second)
		f.Door.Apply(agenttest.WebUpdating("busybox:2", "1", ""))
		f.Completes("busybox:2")
		changes := commonHistory(f.Fleet).Changes
		if c := changes[1]; c.Outcome != history.Superseded || !strings.Contains(c.Cause, "ImagePull") || changes[2].Cause != "" {
			t.Errorf("the history is %+v", changes)
		}
	})
}

func TestHistoryHasNoValues(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		with := func(password string) string {
			fields := fmt.Sprintf("args: [%[1]s], env: [{name: image, value: %[1]s}], envFrom: [{secretRef: {name: login}}], image:", password)
			return strings.Replace(agenttest.WebUpdating("busybox:1", "1", ""), "image:", fields, 1)
		}
		const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: %s}\n"
		for _, text := range []string{fmt.Sprintf(secret, "old"), with("old"), with("new"), fmt.Sprintf(secret, "new")} {
			f.Door.Apply(text)
			time.Sleep(time.Minute)
		}
		expectHistory(f.Fleet,
			"1 Complete [created with image busybox:1]",
			"2 Complete [containers[web].args added containers[web].env added containers[web].envFrom added]",
			"3 Complete [containers[web].args changed (item 1) containers[web].env[image].value changed]",
			"0 Applied [secret/login: written]",
		)
	})
}

func TestHistoryHasTheClaimOfAPushedFile(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		dir := f.Door.Config.Manifests
		write := func(name, text string) {
			f.Door.File(filepath.Join(dir, name), text)
			time.Sleep(time.Minute)
		}
		push := func(name, text, claim string) {
			origin := fmt.Sprintf(`{"files": {%q: {"sha256": "%x", %s}}}`, name, sha256.Sum256([]byte(text)), claim)
			f.Must(os.WriteFile(dir+".origin", []byte(origin), 0o600))
			write(name, text)
		}
		webWith := func(image string) string {
			return strings.Replace(agenttest.WebUpdating(image, "1", ""), "image:", "envFrom: [{secretRef: {name: login, optional: true}}], image:", 1)
		}
		const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: hunter}\n"
		push("shop/web.yaml", webWith("busybox:2"), `"user": "ana@laptop", "commit": "1a2b3c4d5e6f-dirty"`)
		f.Door.Apply(webWith("busybox:3"))
		write("shop/web.yaml", webWith("busybox:4")) // an edit by hand
		push("shop/web.yaml", webWith("busybox:5"), `"user": 7`)
		push("login.yaml", secret, `"user": "bob@ci"`)

		var got []string
		for _, c := range commonHistory(f.Fleet).Changes[1:] {
			body, err := json.Marshal(c)
			f.Must(err)
			var fields map[string]json.RawMessage
			f.Must(json.Unmarshal(body, &fields))
			got = append(got, string(fields["clientClaim"]))
		}
		want := []string{`{"user":"ana@laptop","commit":"1a2b3c4d5e6f-dirty"}`, "", "", "", `{"user":"bob@ci"}`}
		if !slices.Equal(got, want) {
			t.Errorf("the claims are %q, want %q", got, want)
		}
		digest := fmt.Sprintf("%x", sha256.Sum256([]byte(secret)))
		for _, o := range f.Canary.Loop.Store.All() {
			if strings.Contains(string(o.Body), digest[:16]) {
				t.Errorf("%s has the digest of the Secret's file", o.Key)
			}
		}
	})
}

func TestAFileIsAudited(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		var log strings.Builder
		h.Loop.FileSync.Audit = slog.New(slog.NewTextHandler(&log, nil))
		h.File("/m/web.yaml", agenttest.WebOf("busybox:1", ""))
		h.File("/m/web.yaml", "# no change\n"+agenttest.WebOf("busybox:1", ""))
		h.Quiet()
		if strings.Count(log.String(), "verb=apply resource=daemonsets namespace=default name=web file=/m/web.yaml") != 1 {
			t.Errorf("the audit log is:\n%s", log.String())
		}
		if got := h.EventsOf(reasons.ManifestApplied); len(got) != 1 || !strings.Contains(got[0], "/m/web.yaml") {
			t.Errorf("the events are %q", got)
		}
	})
}

func TestHistoryOfAThousandChanges(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		for i := range 1000 {
			if i == 100 {
				f.Canary.Kill() // it returns with records that the other hosts have dropped
			}
			f.Door.Apply(agenttest.WebUpdating("busybox:1", "1", fmt.Sprintf("change-%d: x", i)))
			time.Sleep(50 * time.Millisecond)
		}
		f.Canary.Boot()
		time.Sleep(5 * time.Minute)
		list := commonHistory(f.Fleet)
		if len(list.Changes) != 500 || !list.Truncated || !strings.Contains(fmt.Sprint(list.Changes[0].Changed), "change-500 added") {
			t.Errorf("the history has %d changes, beginning with %+v", len(list.Changes), list.Changes[0])
		}
		for _, h := range f.Hosts {
			stored := 0
			for _, o := range h.Loop.Store.All() {
				if _, ok := objects.ParseChangeKey(o.Key); ok {
					stored++
				}
			}
			if stored != 500 {
				t.Errorf("%s stores %d records", h.Config.Node.Name, stored)
			}
		}
	})
}

// A restore writes the objects of several files in one transaction.
func TestHistoryHasTheFileOfARestoredDaemonSet(t *testing.T) {
	var saved backup.File
	agenttest.WithFleet(t, 1, func(_ *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].File("other.yaml", agenttest.Settings("1"))
		f.Hosts[0].File("web.yaml", agenttest.WebOf("busybox:1", ""))
		saved = f.Hosts[0].Backup()
	})
	agenttest.WithFleet(t, 1, func(_ *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Restore(saved.Objects, backup.Options{})
		expectHistory(f, "1 web.yaml Complete [created with image busybox:1]")
	})
}
