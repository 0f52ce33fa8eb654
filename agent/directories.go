package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/picketd/picket/internal/sys/file"
)

// makeDirectories creates the agent's directories. The data directory is private because it holds Secrets.
func (a *Agent) makeDirectories() error {
	for _, dir := range []struct {
		key, path string
		mode      os.FileMode
	}{{"dataDir", a.Config.DataDir, 0o700}, {"dataDir", a.Config.data().PodsDir(), 0o700}, {"runDir", a.Config.RunDir, 0o755}} {
		if err := os.MkdirAll(dir.path, dir.mode); err != nil {
			return fmt.Errorf("cannot create %s: %w", dir.key, err)
		}
	}
	if err := os.Chmod(a.Config.DataDir, 0o700); err != nil {
		return fmt.Errorf("cannot restrict the permissions of dataDir: %w", err)
	}

	if err := file.MkdirPrivate(a.Config.Manifests); err != nil {
		a.Log.Warn("cannot create the missing manifests directory", "error", err)
	}
	_ = a.closeUsersDirectories() // the health check repeats it, and reports a failure
	return nil
}

// closeUsersDirectories keeps other users out of the manifests, which can have Secrets, and out of the daemons' named volumes. The agent
// repeats it, because a tool such as rsync opens a directory again.
func (a *Agent) closeUsersDirectories() error {
	var errs []error
	for _, dir := range []string{a.Config.Manifests, a.Config.platform().namedVolumes} {
		if dir == "" || slices.Contains(systemDirectories, filepath.Clean(dir)) {
			continue
		}
		if err := file.MakePrivate(dir); err != nil {
			errs = append(errs, fmt.Errorf("every user of this host can read %s: where it is writable, run chmod 700 on it: %w", dir, err))
		}
	}
	return errors.Join(errs...)
}
