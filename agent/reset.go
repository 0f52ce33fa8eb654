package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/picketd/picket/internal/pki"
)

// beginReset stops the agent for picket reset, unless the reset would fail or picketd could not start after it.
func (a *Agent) beginReset() error {
	c := a.Accepted.Load()
	if len(c.Cluster.Join) > 0 && !slices.Equal(c.Cluster.Join, []string{"file:" + filepath.Join(c.API.PKI, pki.FileSeeds)}) {
		return fmt.Errorf("picketd would not start without a certificate while cluster.join is set: remove cluster.join from %s first", c.File)
	}
	if !a.Loop.ContainerdUp.Load() {
		return errors.New("containerd does not answer: start it first, so that the containers can be removed")
	}
	a.Joining.BeginReset()
	return nil
}

// reset removes the pods, the data and the certificates of an agent that has stopped. It tells no other host, because this host may be a
// copy of another one.
func (a *Agent) reset(ctx context.Context) error {
	a.Log.Warn("resetting this host: removing its pods, data and certificates")
	a.CleanUps.Run(a.Log)
	paths := a.Config.joinPaths()
	err := removeOwn(ctx, a.Config)
	if err == nil {
		err = errors.Join(os.RemoveAll(paths.TokenFile), paths.RemoveAll())
	}
	if err != nil {
		return fmt.Errorf("cannot reset this host: %w", err)
	}
	return ErrRestart
}
