package labtest

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/test/recipes"
)

// UnpackCrowdSec returns the directory of Debian's unpacked package. Call it before OnController, because the controller cannot download.
func UnpackCrowdSec(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(Output(t, ".", "../../scripts/crowdsec"))
}

// InstallCrowdSec runs the first step of the manual's recipe, with the result of UnpackCrowdSec in place of the installation.
func (m *Machine) InstallCrowdSec(unpacked string) {
	m.t.Helper()
	step, err := recipes.Block("../../docs/logs-and-metrics.md", "mkdir -p /etc/crowdsec")
	if err != nil {
		m.t.Fatal(err)
	}
	Exec(m.t, "cp", "-a", unpacked, filepath.Join(m.Dir, "root/root/crowdsec"))
	m.Run("set -e\n" + strings.Replace(step, "apt install crowdsec procps", "cp -a --update crowdsec/etc crowdsec/usr /", 1))
}
