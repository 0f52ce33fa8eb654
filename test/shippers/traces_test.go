//go:build ansible

package shippers

import (
	"os"
	"path/filepath"
	"testing"
)

// listFiles leaves out the directories of picket and containerd, and the links that picketd makes to the logs of pods.
const listFiles = `find / /usr -xdev -regextype egrep -regex '/root|/var/lib/(picket|containerd|cni)|/var/log/(pods|containers)' -prune ` +
	`-o -printf '%p %y %m %u\n' | sort`

// After the recipes are deleted, a host has their state directories, and no other new path.
func TestRecipesLeaveOnlyTheirState(t *testing.T) {
	onHost(t, func(f *fleet) {
		exporter, err := os.ReadFile(filepath.Join(recipesDir, "node-exporter.yaml"))
		f.must(err)
		all := f.manifest(otlp(f)) + "---\n" + f.manifest(syslog(f)) + "---\n" + string(exporter)
		host := f.door()
		host.Run(listFiles + " >before")

		f.withFile(all, "picket apply -f FILE --wait && picket delete -f FILE")
		host.Eventually(`test -z "$(ctr --namespace picket containers list --quiet)"`)
		changes := host.Run(listFiles + ` | comm -3 before - | sed -E '\,^\s/var/lib/(logs-otlp|logs-syslog|node_exporter)[/ ],d'`)
		if changes != "" {
			t.Errorf("these paths have changed:\n%s", changes)
		}
	})
}
