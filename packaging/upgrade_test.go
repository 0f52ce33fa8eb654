//go:build packages

package packaging

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// firstNumberedLevel is the level of the first release with a version number.
const firstNumberedLevel = 8

// apt upgrades the package of a release with the command of the manual, and no container restarts.
func TestEarlierPackagesUpgrade(t *testing.T) {
	t.Parallel()
	packaged := labtest.Releases(t)[1:] // the first release had no package
	for _, release := range labtest.SampleOf(packaged) {
		t.Run(release.Name, func(t *testing.T) {
			files := webFiles(t)
			labtest.Exec(t, "cp", labtest.ReleasePackage(t, release.Name), filepath.Join(files, "earlier.deb"))
			host := labtest.BootContainer(t, files, labtest.Disk{})

			const version = "dpkg-query --show --showformat='${Version}' picket"
			host.Run(t, "apt-get install --yes /files/earlier.deb")
			unnumbered := release.Level < firstNumberedLevel
			if earlier := host.Run(t, version); strings.HasPrefix(earlier, "0.0.0") != unnumbered {
				t.Fatalf("the earlier package has the version %s", earlier)
			}
			host.Until(t, "picket get nodes")
			host.Run(t, applyWeb)
			running := host.Run(t, tasks)

			host.Run(t, "apt install --yes /files/picket.deb") // it refuses a downgrade
			if got, want := host.Run(t, version), host.Run(t, "dpkg-deb --field /files/picket.deb Version"); got != want {
				t.Errorf("version %s is installed, want %s", got, want)
			}
			host.Until(t, "cmp /proc/$("+agentPid+")/exe /usr/bin/picketd && picket status")
			host.Run(t, "picket finish-upgrade && picket rollout status --timeout=60s daemonset/web")
			if now := host.Run(t, tasks); now != running || !strings.Contains(now, "RUNNING") {
				t.Errorf("after the upgrade these processes run:\n%s\nbefore:\n%s", now, running)
			}
			host.Nothing(t, "dpkg --verify picket | grep -v /usr/share/") // the machine may exclude manuals
		})
	}
}
