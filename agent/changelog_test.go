package agent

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

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// commonHistory returns the history that a viewer gets, which must be the same from every host.
func (f *testFleet) commonHistory() (list history.List) {
	f.t.Helper()
	time.Sleep(30 * time.Second)
	var first []byte
	for _, h := range f.up() {
		body, err := f.client(h, pki.Viewer).RESTClient().Get().AbsPath(route.History).DoRaw(f.t.Context())
		f.must(err)
		if first == nil {
			first = body
		} else if string(body) != string(first) {
			f.t.Fatalf("%s answers\n%s\nand the first host\n%s", h.cfg.Node.Name, body, first)
		}
	}
	f.must(json.Unmarshal(first, &list))
	return list
}

func (f *testFleet) expectHistory(want ...string) {
	f.t.Helper()
	var got []string
	for _, c := range f.commonHistory().Changes {
		got = append(got, strings.Join(strings.Fields(fmt.Sprintln(c.Number, c.File, c.Outcome, c.Changed, c.Cause)), " "))
	}
	if got, want := strings.Join(got, "\n"), strings.Join(want, "\n"); got != want {
		f.t.Errorf("the history is\n%s\nwant\n%s", got, want)
	}
}

func TestHistoryOutlastsCorrectionDeletionAndRestart(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		const canary = lateRollback + `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 30s`
		f.door.file("/m/web.yaml", webUpdating("busybox:good", "1", canary))
		f.completes("busybox:good")
		f.door.file("/m/web.yaml", webUpdating("busybox:2", "1", canary))
		f.crashCanary(78, f.wants("busybox:good"))
		f.completes("busybox:good")

		const advice = "3 of 3 pods run the restored revision 2 (now numbered 4). Correct the source of /m/web.yaml"
		if r := f.door.why().Rollout; !strings.Contains(r.Message, advice) || r.Command != "" {
			t.Errorf("after the rollback of a file: %+v", r)
		}
		if got := fmt.Sprint(f.door.eventsOf(reasons.RolledBack)); !strings.Contains(got, "revision 3 (") || !strings.Contains(got, "to revision 2 (") {
			t.Errorf("the event lacks the numbers: %s", got)
		}

		f.door.file("/m/web.yaml", webUpdating("busybox:3", "1", canary))
		f.completes("busybox:3")
		f.door.deleteWeb()
		second := f.add("host-04", true)
		f.within(time.Minute, "the second door is ready", f.allReady)
		f.reboot(f.door)
		f.reboot(second)
		f.expectHistory(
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
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		for _, h := range f.hosts {
			h.fake.SetFail("image busybox:typo", errors.New("no such tag"))
		}
		f.door.apply(webUpdating("busybox:typo", "1", ""))
		time.Sleep(20 * time.Second)
		f.door.apply(webUpdating("busybox:2", "1", ""))
		f.completes("busybox:2")
		changes := f.commonHistory().Changes
		if c := changes[1]; c.Outcome != history.Superseded || !strings.Contains(c.Cause, "ImagePull") || changes[2].Cause != "" {
			t.Errorf("the history is %+v", changes)
		}
	})
}

func TestHistoryHasNoValues(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		with := func(password string) string {
			fields := fmt.Sprintf("args: [%[1]s], env: [{name: image, value: %[1]s}], envFrom: [{secretRef: {name: login}}], image:", password)
			return strings.Replace(webUpdating("busybox:1", "1", ""), "image:", fields, 1)
		}
		const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: %s}\n"
		for _, text := range []string{fmt.Sprintf(secret, "old"), with("old"), with("new"), fmt.Sprintf(secret, "new")} {
			f.door.apply(text)
			time.Sleep(time.Minute)
		}
		f.expectHistory(
			"1 Complete [created with image busybox:1]",
			"2 Complete [containers[web].args added containers[web].env added containers[web].envFrom added]",
			"3 Complete [containers[web].args changed (item 1) containers[web].env[image].value changed]",
			"0 Applied [secret/login: written]",
		)
	})
}

func TestHistoryHasTheClaimOfAPushedFile(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		dir := f.door.cfg.Manifests
		write := func(name, text string) {
			f.door.file(filepath.Join(dir, name), text)
			time.Sleep(time.Minute)
		}
		push := func(name, text, claim string) {
			origin := fmt.Sprintf(`{"files": {%q: {"sha256": "%x", %s}}}`, name, sha256.Sum256([]byte(text)), claim)
			f.must(os.WriteFile(dir+".origin", []byte(origin), 0o600))
			write(name, text)
		}
		webWith := func(image string) string {
			return strings.Replace(webUpdating(image, "1", ""), "image:", "envFrom: [{secretRef: {name: login, optional: true}}], image:", 1)
		}
		const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: hunter}\n"
		push("shop/web.yaml", webWith("busybox:2"), `"user": "ana@laptop", "commit": "1a2b3c4d5e6f-dirty"`)
		f.door.apply(webWith("busybox:3"))
		write("shop/web.yaml", webWith("busybox:4")) // an edit by hand
		push("shop/web.yaml", webWith("busybox:5"), `"user": 7`)
		push("login.yaml", secret, `"user": "bob@ci"`)

		var got []string
		for _, c := range f.commonHistory().Changes[1:] {
			body, err := json.Marshal(c)
			f.must(err)
			var fields map[string]json.RawMessage
			f.must(json.Unmarshal(body, &fields))
			got = append(got, string(fields["clientClaim"]))
		}
		want := []string{`{"user":"ana@laptop","commit":"1a2b3c4d5e6f-dirty"}`, "", "", "", `{"user":"bob@ci"}`}
		if !slices.Equal(got, want) {
			t.Errorf("the claims are %q, want %q", got, want)
		}
		digest := fmt.Sprintf("%x", sha256.Sum256([]byte(secret)))
		for _, o := range f.canary.loop.Store.All() {
			if strings.Contains(string(o.Body), digest[:16]) {
				t.Errorf("%s has the digest of the Secret's file", o.Key)
			}
		}
	})
}

func TestAFileIsAudited(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		var log strings.Builder
		h.loop.fileSync.Audit = slog.New(slog.NewTextHandler(&log, nil))
		h.file("/m/web.yaml", webOf("busybox:1", ""))
		h.file("/m/web.yaml", "# no change\n"+webOf("busybox:1", ""))
		h.quiet()
		if strings.Count(log.String(), "verb=apply resource=daemonsets namespace=default name=web file=/m/web.yaml") != 1 {
			t.Errorf("the audit log is:\n%s", log.String())
		}
		if got := h.eventsOf(reasons.ManifestApplied); len(got) != 1 || !strings.Contains(got[0], "/m/web.yaml") {
			t.Errorf("the events are %q", got)
		}
	})
}

func TestHistoryOfAThousandChanges(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		for i := range 1000 {
			if i == 100 {
				f.canary.kill() // it returns with records that the other hosts have dropped
			}
			f.door.apply(webUpdating("busybox:1", "1", fmt.Sprintf("change-%d: x", i)))
			time.Sleep(50 * time.Millisecond)
		}
		f.canary.boot()
		time.Sleep(5 * time.Minute)
		list := f.commonHistory()
		if len(list.Changes) != 500 || !list.Truncated || !strings.Contains(fmt.Sprint(list.Changes[0].Changed), "change-500 added") {
			t.Errorf("the history has %d changes, beginning with %+v", len(list.Changes), list.Changes[0])
		}
		for _, h := range f.hosts {
			stored := 0
			for _, o := range h.loop.Store.All() {
				if _, ok := objects.ParseChangeKey(o.Key); ok {
					stored++
				}
			}
			if stored != 500 {
				t.Errorf("%s stores %d records", h.cfg.Node.Name, stored)
			}
		}
	})
}
