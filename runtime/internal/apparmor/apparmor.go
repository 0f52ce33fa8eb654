// Package apparmor loads the AppArmor profile of containers that name none.
package apparmor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"

	contrib "github.com/containerd/containerd/v2/contrib/apparmor"
)

// Default is the name of the profile.
const Default = "picket-default"

// stackedPeers lets a container's processes signal and trace each other if their label is a stack, such as picket-default//&unconfined.
// With Linux 6.17 and later, Ubuntu gives such a label to the processes of exec and of probes, and containerd's rules match only the plain
// name. Every process with such a label is confined by this profile too. The kernel sorts the names in a stack.
const stackedPeers = `
  signal (send,receive) peer=` + Default + `//&*,
  signal (send,receive) peer=*//&` + Default + `,
  ptrace (trace,tracedby,read,readby) peer=` + Default + `//&*,
  ptrace (trace,tracedby,read,readby) peer=*//&` + Default + `,
`

// vsockDenial is a rule of containerd that is left out. It would cut off the agents of hypervisors and enclaves, even while they run.
const vsockDenial = "deny network vsock,"

// Loader loads the default profile. The zero value is ready, and safe for concurrent use.
type Loader struct {
	mu    sync.Mutex
	tried bool // until then, the kernel may have the profile of another release
}

// Load puts this release's default profile into the kernel, unless it is there. Running containers get the new rules too. If that fails,
// containers use the profile that is loaded, or else containerd's.
func (l *Loader) Load(ctx context.Context, log *slog.Logger) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	loaded, err := IsLoaded(Default)
	if err != nil {
		return err
	}
	return l.loadLocked(ctx, log, loaded)
}

// Update replaces the default profile if the kernel has it, so that running containers get this release's rules.
func (l *Loader) Update(ctx context.Context, log *slog.Logger) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if loaded, _ := IsLoaded(Default); loaded { // Load reports the error
		_ = l.loadLocked(ctx, log, true) // it fails only if ctx has ended
	}
}

func (l *Loader) loadLocked(ctx context.Context, log *slog.Logger, loaded bool) error {
	if loaded && l.tried {
		return nil
	}
	err := replace(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	l.tried = true
	if err == nil {
		return nil
	}
	log = log.With("profile", Default, "error", err)
	if loaded {
		log.Warn("cannot update the default AppArmor profile; containers use the loaded one, which may deny signals from exec and probes")
		return nil
	}
	log.Warn("cannot load the default AppArmor profile; trying containerd's rules, which may deny signals from exec and probes")
	return contrib.LoadDefaultProfile(Default)
}

func replace(ctx context.Context) error {
	profile, err := defaultProfile()
	if err != nil {
		return err
	}
	parser := exec.CommandContext(ctx, "apparmor_parser", "--replace", "--skip-cache")
	parser.Stdin = strings.NewReader(profile)
	if output, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, strings.TrimSpace(string(output)))
	}
	return nil
}

// IsLoaded reports whether the kernel has a profile.
func IsLoaded(name string) (bool, error) {
	loaded, err := os.ReadFile("/sys/kernel/security/apparmor/profiles")
	return strings.Contains("\n"+string(loaded), "\n"+name+" ("), err
}

// defaultProfile returns containerd's default profile with stackedPeers, and without vsockDenial.
func defaultProfile() (string, error) {
	profile, err := contrib.DumpDefaultProfile(Default)
	if err != nil {
		return "", err
	}
	rules, ok := strings.CutSuffix(strings.TrimSpace(profile), "}")
	if !ok {
		return "", errors.New("containerd's template does not end with a brace")
	}
	rules = strings.Replace(rules, vsockDenial, "", 1)
	return rules + stackedPeers + "}\n", nil
}
