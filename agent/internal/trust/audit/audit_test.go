package audit

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// testAudit returns an audit log beside an agent's log that shows errors only.
func testAudit(t *testing.T, path, format string) (audit *slog.Logger, log *bytes.Buffer, missing prometheus.Counter, troubles *[]string) {
	log, troubles = &bytes.Buffer{}, &[]string{}
	missing = prometheus.NewCounter(prometheus.CounterOpts{Name: "missing"})
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError, ReplaceAttr: withoutTime}))
	audit = NewLogger(logger, path, format, missing, func(reason string, err error) { *troubles = append(*troubles, reason+": "+err.Error()) })
	return audit.With("node", "host-01"), log, missing, troubles
}

func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

func TestAuditLogIgnoresTheLevelAndCountsItsLines(t *testing.T) {
	audit, log, _, _ := testAudit(t, "", "")
	audit.Info("audit", "user", "ana")
	audit.Info("audit", "user", "ben")
	const want = "level=INFO msg=audit node=host-01 user=ana seq=1\nlevel=INFO msg=audit node=host-01 user=ben seq=2\n"
	if log.String() != want {
		t.Errorf("%s", log)
	}
}

// The file follows logrotate, and a line that cannot be written there is told, counted and in the agent's log.
func TestAuditFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "audit")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	path, moved := filepath.Join(dir, "audit.log"), filepath.Join(dir, "audit.log.1")
	audit, log, missing, troubles := testAudit(t, path, "json")
	audit.Info("audit", "user", "ana")
	if err := os.Rename(path, moved); err != nil {
		t.Fatal(err)
	}
	audit.Info("audit", "user", "ben")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v %v", info, err)
	}
	if err := os.Rename(dir, dir+".gone"); err != nil {
		t.Fatal(err)
	}
	audit.Info("audit", "user", "cyd")
	audit.Info("audit", "user", "dan")
	if err := os.Rename(dir+".gone", dir); err != nil {
		t.Fatal(err)
	}
	audit.Info("audit", "user", "eve")
	audit.Info("audit", "user", "fay")

	type line struct {
		Node, User   string
		Seq, Missing int
	}
	read := func(path string) (lines []line) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for one := range bytes.Lines(text) {
			var l line
			if err := json.Unmarshal(one, &l); err != nil {
				t.Fatal(err)
			}
			lines = append(lines, l)
		}
		return lines
	}
	if got, want := read(moved), []line{{"host-01", "ana", 1, 0}}; !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
	if got, want := read(path), []line{{"host-01", "ben", 2, 0}, {"host-01", "eve", 5, 2}, {"host-01", "fay", 6, 0}}; !slices.Equal(got, want) {
		t.Errorf("%+v", got)
	}
	if text := log.String(); !strings.Contains(text, "user=cyd seq=3") || !strings.Contains(text, "user=dan seq=4") || strings.Contains(text, "missing=") || strings.Contains(text, "user=eve") {
		t.Errorf("%s", text)
	}
	if n := testutil.ToFloat64(missing); n != 2 || len(*troubles) != 1 || !strings.Contains((*troubles)[0], path) {
		t.Errorf("%v missing, %q", n, *troubles)
	}
}
