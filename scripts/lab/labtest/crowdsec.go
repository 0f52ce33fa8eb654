package labtest

import (
	"path/filepath"
	"strings"
	"testing"
)

// UnpackCrowdSec returns the directory of Debian's unpacked package. Call it before OnController, because the controller cannot download.
func UnpackCrowdSec(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(Output(t, ".", "../../scripts/crowdsec"))
}

// InstallCrowdSec runs the manual's commands, with the result of UnpackCrowdSec in place of apt.
func (m *Machine) InstallCrowdSec(commands, unpacked string) {
	m.t.Helper()
	Exec(m.t, "cp", "-a", unpacked, filepath.Join(m.Dir, "root/root/crowdsec"))
	m.Run("set -e\n" + strings.Replace(commands, "apt install crowdsec procps", "cp -a --update crowdsec/etc crowdsec/usr /", 1))
}
