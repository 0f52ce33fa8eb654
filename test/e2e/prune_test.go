//go:build realhost

package e2e

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/picketd/picket/scripts/lab"
)

// expectPruning removes a file from a door's directory, prunes its object, and puts the file back. It needs fleet level 7.
func (f *realFleet) expectPruning(door *lab.Host) {
	path := filepath.Join(door.ManifestsDir(), "settings.yaml")
	put := func() {
		f.Must(os.WriteFile(path, []byte("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}"), 0o600))
		f.Until("the file is applied", func() bool { return f.Run(door, "", "get", "configmap/settings", "--ignore-not-found") != "" })
	}
	put()
	f.Must(os.Remove(path))
	if out, err := f.Try(door, "", "prune"); err == nil || !strings.Contains(out, "no manifest is left") {
		f.T.Errorf("with an empty directory: %v: %s", err, out)
	}
	if out, _ := f.Try(door, "", "status"); !strings.Contains(out, "configmap/default/settings (was in settings.yaml)") {
		f.T.Errorf("picket status prints:\n%s", out)
	}
	f.Run(door, "", "prune", "--allow-empty")
	if out := f.Run(door, "", "get", "configmap/settings", "--ignore-not-found"); out != "" {
		f.T.Errorf("the ConfigMap is not pruned: %s", out)
	}
	if !strings.Contains(door.Log(), "reason=prune") {
		f.T.Error("the deletion is not in the audit log")
	}
	put()
}
