package runtimetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/picketd/picket/internal/testkit/sandbox"
)

// EnvContainerd names a containerd binary to use instead of the one in $PATH. A shim in the same directory is preferred.
const EnvContainerd = "PICKET_CONTAINERD"

// The timeouts are generous, because a machine under load is slow.
const (
	startTimeout = 60 * time.Second
	stopTimeout  = 20 * time.Second
)

// maxSocketPath is the maximum length of a unix socket's path.
const maxSocketPath = 107

const socketName = "c.sock"

// Containerd is a private containerd without the CRI plugin. All its files are in Dir. It is not safe for concurrent use.
type Containerd struct {
	Dir     string
	Address string // of its socket

	network string           // the network namespace it is in, "" for ours
	wrapper func() []string  // see StartWrapped; may be nil
	process *sandbox.Process // nil while it is stopped
	cgroups map[string]bool  // parents of containers' cgroups that were seen
	lock    *os.File         // of a temporary directory
}

// StartContainerd starts a temporary containerd, which is closed when the test ends. The test fails without root or containerd.
func StartContainerd(t testing.TB) *Containerd {
	t.Helper()
	c, err := StartTemporary(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("containerd's last words:\n%s", c.LastWords())
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// StartTemporary starts a containerd in a new temporary directory, which Close removes. It first cleans up after killed callers.
func StartTemporary(ctx context.Context) (*Containerd, error) {
	cleanUpAbandoned(ctx)
	dir, lock, err := sandbox.LockTemp(tempDirPrefix)
	if err != nil {
		return nil, err
	}
	c, err := Start(ctx, dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir), lock.Close())
	}
	c.lock = lock
	return c, nil
}

// Start starts a containerd whose files are in dir, and waits until it serves. It recovers the containers of an earlier containerd in dir.
// dir must be short enough for a unix socket's path.
func Start(ctx context.Context, dir string) (*Containerd, error) { return StartIn(ctx, dir, "") }

// StartIn is like Start in the network namespace mounted at a path, which becomes the containers' host network.
func StartIn(ctx context.Context, dir, network string) (*Containerd, error) {
	return StartWrapped(ctx, dir, network, nil)
}

// StartWrapped is StartIn with a wrapper, which is called at each start. It returns a command that executes containerd's command line,
// which is appended to it.
func StartWrapped(ctx context.Context, dir, network string, wrapper func() []string) (*Containerd, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("containerd needs root: run as root")
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot resolve containerd's directory: %w", err)
	}
	c := Leftover(dir)
	c.network, c.wrapper = network, wrapper
	if longest := c.Address + ".ttrpc"; len(longest) > maxSocketPath {
		return nil, fmt.Errorf("containerd's directory %s is too long for a unix socket: %d bytes are left for it", dir, maxSocketPath-len("/"+socketName+".ttrpc"))
	}
	if err := c.writeConfig(); err != nil {
		return nil, err
	}
	if err := c.Restart(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

func findContainerd() (string, error) {
	path, err := exec.LookPath(cmp.Or(os.Getenv(EnvContainerd), "containerd"))
	if err != nil {
		return "", fmt.Errorf("cannot find containerd (scripts/install-deps.sh installs it): %w", err)
	}
	return filepath.Abs(path)
}

// disabledPlugins open ports, write outside Dir or have unmet requirements. containerd ignores unknown names.
var disabledPlugins = []string{
	"io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime", "io.containerd.podsandbox.controller.v1.podsandbox",
	"io.containerd.nri.v1.nri", "io.containerd.internal.v1.opt", "io.containerd.internal.v1.restart", "io.containerd.internal.v1.cri",
	"io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs",
	"io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.blockfile", "io.containerd.snapshotter.v1.erofs",
	"io.containerd.tracing.processor.v1.otlp", "io.containerd.internal.v1.tracing",
}

func (c *Containerd) writeConfig() error {
	config := fmt.Sprintf(`version = 2
root = %q
state = %q
disabled_plugins = ["%s"]
[grpc]
  address = %q
[ttrpc]
  address = %q
`, filepath.Join(c.Dir, "root"), filepath.Join(c.Dir, "state"), strings.Join(disabledPlugins, `", "`), c.Address, c.Address+".ttrpc")
	if err := os.MkdirAll(c.Dir, 0o711); err != nil {
		return fmt.Errorf("cannot make containerd's directory: %w", err)
	}
	if err := os.WriteFile(filepath.Join(c.Dir, "config.toml"), []byte(config), 0o600); err != nil {
		return fmt.Errorf("cannot write containerd's configuration: %w", err)
	}
	return nil
}

// Restart stops containerd if it runs, and starts the binary that EnvContainerd names now. Files and containers are kept.
func (c *Containerd) Restart(ctx context.Context) error {
	binary, err := findContainerd()
	if err != nil {
		return err
	}
	if err := c.Stop(); err != nil {
		return err
	}
	line := []string{binary, "--config", filepath.Join(c.Dir, "config.toml")}
	if c.wrapper != nil {
		line = append(c.wrapper(), line...)
	}
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir = c.Dir
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
	c.process, err = sandbox.Start(cmd, c.network, c.logFile())
	if err != nil {
		return err
	}
	return c.waitUntilReady(ctx)
}

func (c *Containerd) waitUntilReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	cl, err := c.Client("default")
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }()
	return c.process.AwaitReady(ctx, func() error {
		_, err := cl.Version(ctx)
		return err
	})
}

// connectParams retries quickly while containerd starts, and tolerates a slow containerd.
var connectParams = grpc.ConnectParams{
	Backoff: backoff.Config{BaseDelay: 10 * time.Millisecond, Multiplier: 1.6, MaxDelay: 100 * time.Millisecond}, MinConnectTimeout: startTimeout,
}

// Client returns a new client, which the caller must close.
func (c *Containerd) Client(namespace string) (*client.Client, error) {
	cl, err := client.New(c.Address, client.WithDefaultNamespace(namespace), client.WithExtraDialOpts([]grpc.DialOption{grpc.WithConnectParams(connectParams)}))
	if err != nil {
		return nil, fmt.Errorf("cannot make a containerd client: %w", err)
	}
	return cl, nil
}

// Stop stops containerd gracefully, if it runs. Its containers keep running.
func (c *Containerd) Stop() error { return c.stopWithSignal(syscall.SIGTERM) }

// Kill kills containerd, as a crash would. Its containers keep running.
func (c *Containerd) Kill() error { return c.stopWithSignal(syscall.SIGKILL) }

// Signal sends a signal to containerd, which runs.
func (c *Containerd) Signal(signal syscall.Signal) error {
	if err := c.process.Cmd.Process.Signal(signal); err != nil {
		return fmt.Errorf("cannot signal containerd: %w", err)
	}
	return nil
}

func (c *Containerd) stopWithSignal(signal syscall.Signal) error {
	_ = c.process.Stop(signal) // containerd is not under test, so it may have to be killed
	c.process = nil
	return nil
}

func (c *Containerd) logFile() string { return filepath.Join(c.Dir, "containerd.log") }

// LastWords returns the last lines of containerd's log.
func (c *Containerd) LastWords() string { return sandbox.LogTail(c.logFile(), 40) }
