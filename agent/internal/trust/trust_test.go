package trust

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// A host that boots after half a renewal goes on with the certificates of before, says so, and takes up good ones.
func TestAStartWithSpoiltCertificates(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		cfg := agenttest.NewHost(t).Config
		if err := os.MkdirAll(agent.DataDir(cfg.DataDir).PodsDir(), 0o700); err != nil {
			t.Fatal(err)
		}
		fleet := agenttest.NewAuthority(t)
		agenttest.Certify(t, cfg, fleet)
		start := func() *agent.Trust {
			t.Helper()
			tr, err := agent.NewTrust(cfg, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			return tr
		}
		complaint := func(tr *agent.Trust) (text string) {
			time.Sleep(2 * time.Second) // the files are looked at once a second
			tr.Identity()
			_, text = tr.CheckCertificates()
			return text
		}
		older := t.TempDir()
		if err := os.CopyFS(older, os.DirFS(cfg.API.PKI)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		agenttest.Certify(t, cfg, fleet)
		if text := complaint(start()); text != "" {
			t.Error(text)
		}
		foreign, namesake := cfg, cfg
		foreign.API.PKI, namesake.API.PKI, namesake.Node.Name = t.TempDir(), t.TempDir(), "host-02"
		agenttest.Certify(t, foreign, agenttest.NewAuthority(t))
		agenttest.Certify(t, namesake, fleet)
		for name, spoil := range map[string]func(path string) error{
			"half written": func(path string) error { return os.Truncate(path, 100) },
			"of another fleet": func(path string) error {
				return os.Rename(filepath.Join(foreign.API.PKI, pki.FileHost), path)
			},
			"of another host": func(path string) error {
				return errors.Join(os.RemoveAll(cfg.API.PKI), os.Rename(namesake.API.PKI, cfg.API.PKI))
			},
			"of before": func(path string) error {
				return errors.Join(os.RemoveAll(cfg.API.PKI), os.Rename(older, cfg.API.PKI), os.Chmod(filepath.Join(cfg.API.PKI, pki.FileHostKey), 0o600))
			},
		} {
			if err := spoil(filepath.Join(cfg.API.PKI, pki.FileHost)); err != nil {
				t.Fatal(err)
			}
			if cfg.CheckCertificates() == nil {
				t.Errorf("%s: picketd check finds nothing", name)
			}
			for range 2 { // the copy outlives a start with it
				tr := start()
				if text := complaint(tr); tr.Identity().Node() != "host-01" || !strings.Contains(text, filepath.Join(cfg.API.PKI, pki.FileHost)) {
					t.Errorf("%s: this is %s, which says %q", name, tr.Identity().Node(), text)
				}
			}
			tr := start()
			agenttest.Certify(t, cfg, fleet)
			if text := complaint(tr); text != "" || cfg.CheckCertificates() != nil {
				t.Errorf("%s, and put right: %s", name, text)
			}
		}
	})
}

// All hosts hear of a certificate that runs out, in time.
func TestACertificateThatRunsOut(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		agenttest.Certify(t, h.Config, agenttest.NewAuthority(t))
		tr, err := agent.NewTrust(h.Config, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		for days, want := range map[int]string{300: "", 352: "other hosts and users reject this host after that time", 400: "Create a new certificate"} {
			tr.Now = func() time.Time { return time.Now().AddDate(0, 0, days) }
			said := ""
			_, said = tr.CheckCertificates()
			if (said == "") != (want == "") || !strings.Contains(said, want) {
				t.Errorf("after %d days: %q", days, said)
			}
		}
	})
}

// A host that joins a fleet has no kubeconfig of its own authority any more: it would be refused. By itself again, the host makes one.
func TestKubeconfigOfAHostByItself(t *testing.T) {
	cfg := agent.DefaultConfig()
	cfg.Node.Name, cfg.DataDir, cfg.API.PKI, cfg.API.Listen = "host-01", t.TempDir(), t.TempDir(), "127.0.0.1:9746"
	certified := filepath.Join(cfg.API.PKI, pki.FileHost)
	for _, inFleet := range []bool{false, true, false} {
		if inFleet {
			agenttest.Certify(t, cfg, agenttest.NewAuthority(t))
		} else if err := os.RemoveAll(certified); err != nil {
			t.Fatal(err)
		}
		if _, err := agent.NewTrust(cfg, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		if there := file.Exists(agent.DataDir(cfg.DataDir).OwnKubeconfig()); there == inFleet {
			t.Errorf("in a fleet: %v, a kubeconfig: %v", inFleet, there)
		}
	}
}
