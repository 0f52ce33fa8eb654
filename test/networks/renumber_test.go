//go:build realhost

package networks

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Two doors and a plain host are off, and return with other addresses. The steps are those of docs/hosts.md.
func TestRealRenumberedSite(t *testing.T) {
	t.Parallel()
	f := labtest.NewFleet(t, 3, lab.Options{
		Uplink:     true,
		Standalone: func(int) bool { return true },
		Config:     func(_ int, config map[string]any) { delete(config, "metrics.listen") },
	})
	f.Must(f.Start(t.Context()))
	door, second, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	tokenIn := regexp.MustCompile(`picket1_\S+`).FindString
	keys := "--dir=" + filepath.Join(t.TempDir(), "fleet")
	oldToken := tokenIn(f.Run(door, "", "init", "--cluster=prod", keys, "--address="+door.Address.String()))
	f.Run(plain, "", "join", oldToken)
	f.Run(second, f.Run(door, "", "pki", "door", second.Name, keys, "--address="+second.Address.String()), "join", "-")
	f.Must(f.Meet(t.Context()))

	reboot := func() {
		for _, h := range f.Hosts {
			f.Must(h.Crash())
		}
		f.Must(f.Lab.Boot(t.Context()))
		for i, h := range f.Hosts {
			f.Must(h.Shell(fmt.Sprintf("ip address flush dev eth0; ip address add 198.19.0.%d/24 dev eth0", i+1)).Run())
		}
		f.Must(f.Start(t.Context()))
	}
	reboot()
	token := tokenIn(f.Run(door, "", "token", "create"))
	for _, h := range f.Hosts[1:] {
		t.Log(f.Run(h, "", "join", token))
	}
	for _, again := range []string{token, oldToken} {
		if out := f.Run(plain, "", "join", again); !strings.Contains(out, "Nothing was changed") {
			t.Errorf("a second join prints %s", out)
		}
	}
	if seeds, _ := os.ReadFile(filepath.Join(plain.PKIDir(), "seeds")); !strings.Contains(string(seeds), "198.19.0.1:9745") {
		t.Errorf("the seeds are %s", seeds)
	}

	reboot()
	f.Until("the fleet is healthy at its new addresses", func() bool {
		nodes := f.Run(door, "", "get", "nodes", "-o", "wide")
		_, err := f.Try(door, "", "status")
		return err == nil && strings.Count(nodes, " 198.19.0.") == 3
	})
}
