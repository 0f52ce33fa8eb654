package filesync

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/sys/file"
)

func TestClaimsOfAnOriginFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "manifests.d")
	claims := Claims{Directory: dir + "/"}
	change := manifest.FileChange{Path: dir + "/shop/web.yaml", Hash: sha256.Sum256([]byte("text"))}
	with := func(fields string) string {
		return fmt.Sprintf(`{"files": {"shop/web.yaml": {"sha256": "%x", %s}}}`, change.Hash, fields)
	}
	ana := with(`"user": "ana"`)
	for _, c := range []struct{ name, text, user, commit, err string }{
		{"fields of a later release", with(`"user": "ana", "commit": "1a2b", "branch": "main"`), "ana", "1a2b", ""},
		{"a truncated file", ana[:len(ana)-1], "", "", "unexpected end"},
		{"control characters", with(`"user": "a\n\t\u001b\u202eü", "commit": "\r"`), "a\ufffd\ufffd\ufffd\ufffdü", "\ufffd", ""},
		{"a long name", with(`"user": "` + strings.Repeat("ü", 101) + `"`), strings.Repeat("ü", 99) + "…", "", ""},
		{"another file", strings.Replace(ana, "shop/", "", 1), "", "", ""},
		{"another content", strings.Replace(ana, `"sha256": "`, `"sha256": "0`, 1), "", "", ""},
		{"no user", with(`"commit": "1a2b"`), "", "", `"shop/web.yaml" needs the fields sha256 and user`},
		{"no files", "{}", "", "", "lacks the field files"},
		{"a large file", ana + strings.Repeat(" ", 4<<20), "", "", "the limit is 4194304"},
		{"no commit", ana, "ana", "", ""},
	} {
		if err := file.Replace(dir+".origin", []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := claims.refresh()
		if (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
			t.Errorf("%s: got the error %v, want %q", c.name, err, c.err)
		}
		if err := claims.refresh(); err != nil {
			t.Errorf("%s: the error is repeated: %v", c.name, err)
		}
		if got := claims.of(change); got != (history.Claim{User: c.user, Commit: c.commit}) {
			t.Errorf("%s: got %q", c.name, got)
		}
	}
	if err := os.Remove(dir + ".origin"); err != nil {
		t.Fatal(err)
	}
	if err := claims.refresh(); err != nil || claims.of(change).User != "" {
		t.Errorf("without the file: got %q, %v", claims.of(change), err)
	}
}
