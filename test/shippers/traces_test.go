//go:build ansible

package shippers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

// listFiles leaves out the directories of picket and containerd, and the links that picketd makes to the logs of pods.
const listFiles = `find / /usr -xdev -regextype egrep -regex '/root|/var/lib/(picket|containerd|cni)|/var/log/(pods|containers)' -prune ` +
	`-o -printf '%p %y %m %u\n' | sort`

// After the recipes are deleted, a host has their state directories, and no other new path.
func TestRecipesLeaveOnlyTheirState(t *testing.T) {
	crowdsec := labtest.UnpackCrowdSec(t)
	onHost(t, func(f *fleet) {
		var manifests []string
		for _, s := range []shipper{otlp(f), syslog(f)} {
			s.startBackend() // a shipper is ready only with its backend
			manifests = append(manifests, f.manifest(s))
		}

		all := strings.Join(manifests, "---\n")
		for _, name := range []string{"node-exporter.yaml", "crowdsec.yaml"} {
			recipe, err := os.ReadFile(filepath.Join(recipesDir, name))
			f.must(err)
			all += "---\n" + string(recipe)
		}
		host := f.door()
		commands, err := recipes.Block("../../docs/logs-and-metrics.md", "mkdir -p /etc/crowdsec")
		f.must(err)
		host.InstallCrowdSec(commands, crowdsec)
		host.Run(listFiles + " >before")

		f.withFile(all, "picket apply -f FILE --wait && picket delete -f FILE")
		host.Eventually(`test -z "$(ctr --namespace picket containers list --quiet)"`)
		changes := host.Run(listFiles + ` | comm -3 before - | sed -E '\,^\s/var/lib/(logs-otlp|logs-syslog|node_exporter|crowdsec-ssh)[/ ],d'`)
		if changes != "" {
			t.Errorf("these paths have changed:\n%s", changes)
		}
		if mode := host.Run("stat -c %a /var/lib/logs-otlp"); mode != "700\n" {
			t.Errorf("the directory with the queued lines has the mode %s", mode)
		}
	})
}
