package joining

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func newPaths(t *testing.T) Paths {
	dir := t.TempDir()
	return Paths{PKI: dir + "/pki", GossipKeys: dir + "/pki/gossip.keys", TokenFile: dir + "/join-token", Scratch: dir + "/run"}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func kitOf(text string) kit {
	b := []byte(text)
	return kit{CA: b, Cert: b, Key: b, GossipKeys: b, RenewKey: b, Seeds: []string{text}}
}

func TestKilledAfterEachFile(t *testing.T) {
	for written := range len(kit{}.files(Paths{})) + 1 {
		p := newPaths(t)
		files := kitOf("x").files(p)
		must(t, writeFiles(append([]hostFile{{p.inPKI(fileJournal), []byte("x"), 0o600}}, files[:written]...)))
		want := len(files)
		if written < len(files) {
			want = 0
			must(t, os.WriteFile(file.Temporary(files[written].path), []byte("half"), 0o600))
		}
		must(t, p.Recover())
		if left, _ := os.ReadDir(p.PKI); len(left) != want {
			t.Errorf("after %d files, recovery leaves %v", written, left)
		}
	}
}

func TestRecoverKeepsTheAdministratorsFiles(t *testing.T) {
	p := newPaths(t)
	must(t, pki.WriteSecret(p.GossipKeys, []byte("theirs"), false))
	must(t, p.Recover())
	if err := p.install(kitOf("x")); err == nil || !strings.Contains(err.Error(), "remove "+p.GossipKeys) {
		t.Errorf("install: %v", err)
	}
	if text, _ := os.ReadFile(p.GossipKeys); string(text) != "theirs" {
		t.Errorf("the file has %q", text)
	}
}

func TestFailedReplacementIsUndone(t *testing.T) {
	p, old := newPaths(t), kitOf("old")
	old.RenewKey = nil
	must(t, p.install(old))
	must(t, os.MkdirAll(filepath.Join(file.Temporary(p.inPKI(pki.FileHost)), "obstacle"), 0o700))
	if p.replace(kitOf("new")) == nil {
		t.Fatal("host.crt was written")
	}
	for _, f := range old.files(p) {
		if text, _ := os.ReadFile(f.path); string(text) != string(f.data) {
			t.Errorf("%s has %q, want %q", f.path, text, f.data)
		}
	}
}

func TestTokenFileIsRetriedWithBackOff(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var mu sync.Mutex
		attempts, condition := 0, ""
		h := New(Config{
			Paths: newPaths(t), Log: slog.New(slog.DiscardHandler), Standalone: true,
			Target: func([]string) (Target, error) {
				mu.Lock()
				defer mu.Unlock()
				attempts++
				return Target{}, errors.New("the disk is full")
			},
			Report: func(_ context.Context, message string) { mu.Lock(); condition = message; mu.Unlock() },
		})
		go h.Run(t.Context())
		after := func(d time.Duration, least, most int, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if attempts < least || attempts > most || !strings.Contains(condition, want) || want == "" && condition != "" {
				t.Errorf("%d attempts and the condition %q, want %d to %d and %q", attempts, condition, least, most, want)
			}
			attempts = 0
		}
		writeToken := func(length int) {
			token, err := join.NewToken(join.Info{Fleet: "prod", Doors: []string{"door.invalid:9746"}, Authorities: []pki.Pin{{}}}, "", time.Now())
			must(t, err)
			must(t, os.WriteFile(h.TokenFile, []byte(token.String()[:min(length, len(token.String()))]+"\n"), 0o600))
		}
		after(time.Minute, 0, 0, "")
		writeToken(40)
		after(time.Second, 0, 0, "truncated")
		writeToken(join.MaxLength)
		after(10*time.Second, 3, 4, "the disk is full")
		after(time.Hour, 60, 125, "the disk is full")
		writeToken(join.MaxLength)
		after(time.Second, 1, 1, "the disk is full")
		must(t, os.Truncate(h.TokenFile, 0))
		after(time.Hour, 0, 0, "")
	})
}
