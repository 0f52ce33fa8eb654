package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// ErrInUse is returned by Uninstall while an agent runs with the same DataDir.
var ErrInUse = errors.New("picketd is running")

// Uninstall stops the pods of this host and removes everything that picket has created: containers, images, the pod network, logs, runDir,
// and dataDir with all Secrets and the generated state key. It keeps the configuration, certificates, manifests, and unknown files in those
// directories. Pods get their stop signal and at most priority.ShutdownGrace to exit, critical pods last; preStop hooks do not run.
//
// If it fails, it can be called again.
func Uninstall(ctx context.Context, cfg Config) error {
	if err := removeOwn(ctx, cfg); err != nil {
		return err
	}

	for _, dir := range []string{cfg.data().join("images"), cfg.data().seccompDir()} {
		if err := pod.RemoveTree(dir); err != nil {
			return err
		}
	}
	_ = os.Remove(cfg.DataDir) // fails if the directory has other files
	return nil
}

// removeOwn is Uninstall without the files that the user has put into dataDir: image archives and seccomp profiles.
func removeOwn(ctx context.Context, cfg Config) error {
	state, err := cfg.data().lockState()
	if err != nil {
		return err
	}
	defer state.Close()
	config := cfg.runtimeConfig(cfg.Logger)
	config.Pulse = time.Hour // it would restore firewall rules that are being removed
	rt, err := runtime.New(config)
	if err != nil {
		return err
	}
	defer func() { _ = rt.Close() }()
	_, missing := exec.LookPath("containerd")
	switch err = waitForContainerd(ctx, rt); {
	case err == nil:
		if err = (podRemover{pods.RecordStore{Dir: cfg.data().PodsDir()}, rt, cfg.Logger}).removePods(ctx); err == nil {
			err = rt.Uninstall(ctx)
		}
	case missing != nil: // containerd was removed first: apt purges several packages in this order
		err = rt.UninstallOrphans(ctx)
	default:
		return fmt.Errorf("%w on %s: start containerd first, so that the containers can be removed", err, cfg.Runtime.Address)
	}
	if err != nil {
		return err
	}
	return RemoveFiles(cfg)
}

// lockState acquires the lock of a running agent, so that no agent starts before the caller closes the file.
func (d DataDir) lockState() (*os.File, error) {
	f, err := os.Open(d.StatePath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // no agent was ever started; Close does nothing with nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the state file: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrInUse
		}
		return nil, err
	}
	return f, nil
}

// waitForContainerd waits until the runtime has listed what containerd runs.
func waitForContainerd(ctx context.Context, rt *runtime.Runtime) error {
	ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
	defer cancel()
	if _, connected := <-rt.Subscribe(ctx); !connected {
		return errors.New("containerd does not answer")
	}
	return nil
}

// podRemover removes pods without an agent.
type podRemover struct {
	records pods.RecordStore
	rt      *runtime.Runtime
	log     *slog.Logger
}

func (p podRemover) removePods(ctx context.Context) error {
	list, err := p.rt.Containers(ctx)
	if err != nil {
		return err
	}
	uids, err := p.rt.PodUIDs(ctx)
	if err != nil {
		return err
	}
	var ordinary, critical []runtime.ContainerStatus
	for _, container := range list {
		if priority.IsCritical(p.records.SpecOf(container.PodUID)) {
			critical = append(critical, container)
		} else {
			ordinary = append(ordinary, container)
		}
		uids = append(uids, container.PodUID)
	}
	for _, containers := range [][]runtime.ContainerStatus{ordinary, critical} {
		if err := p.removeContainers(ctx, containers); err != nil {
			return err
		}
	}

	slices.Sort(uids)
	uids = slices.Compact(uids)
	if err := p.awaitUnsent(ctx, uids); err != nil {
		return err
	}
	for _, uid := range uids {
		if err := p.rt.TearDownPod(ctx, runtime.PodConfig{UID: uid}); err != nil {
			return fmt.Errorf("pod %s: %w", uid, err)
		}
	}
	return p.rt.RemoveLayers(ctx, func(string) bool { return true })
}

// awaitUnsent waits for the last data of all pods at the same time. It fails only if ctx ends; the next call then waits again.
func (p podRemover) awaitUnsent(ctx context.Context, uids []string) error {
	var waits sync.WaitGroup
	for _, uid := range uids {
		waits.Go(func() {
			message := pod.DescribeUnsent(p.rt.AwaitUnsent(ctx, uid))
			if message != "" && ctx.Err() == nil {
				p.log.Warn(message, "pod", uid)
			}
		})
	}
	waits.Wait()
	return ctx.Err()
}

// removeContainers sends the stop signal to containers, and removes them when they have exited or their grace periods are over.
func (p podRemover) removeContainers(ctx context.Context, containers []runtime.ContainerStatus) error {
	deadlines := map[string]time.Time{}
	for _, container := range containers {
		if container.State == runtime.ContainerRunning {
			_ = p.rt.SignalContainer(ctx, container.ID, "") // SIGKILL follows
			deadlines[container.ID] = time.Now().Add(p.gracePeriod(container.PodUID))
		}
	}
	if err := p.waitForExit(ctx, deadlines); err != nil {
		return err
	}
	for _, container := range containers {
		if err := p.rt.RemoveContainer(ctx, container.ID); err != nil {
			return err
		}
	}
	return nil
}

// waitForExit waits until each container has exited or has reached its deadline. The keys are IDs.
func (p podRemover) waitForExit(ctx context.Context, deadlines map[string]time.Time) error {
	for {
		list, err := p.rt.Containers(ctx)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(list, func(s runtime.ContainerStatus) bool {
			return s.State == runtime.ContainerRunning && time.Now().Before(deadlines[s.ID])
		}) {
			return nil
		}
		if !chans.Sleep(ctx, ExitPollInterval) {
			return ctx.Err()
		}
	}
}

// gracePeriod returns a pod's grace period, but at most priority.ShutdownGrace.
func (p podRemover) gracePeriod(uid string) time.Duration {
	seconds := p.records.SpecOf(uid).TerminationGracePeriodSeconds
	if seconds == nil {
		return priority.ShutdownGrace
	}
	return min(pod.Grace(*seconds), priority.ShutdownGrace)
}

// RemoveFiles removes the pods' logs, picket's files in dataDir and runDir, and the directories that are empty afterwards.
func RemoveFiles(c Config) error {
	entries, err := os.ReadDir(c.data().PodsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	files := pod.Config{Dir: c.data().PodsDir(), PodLogs: c.Runtime.PodLogs, ContainerLogs: c.Runtime.ContainerLogs, Log: slog.Default()}
	for _, e := range entries {
		uid, _, _ := strings.Cut(e.Name(), ".") // of the record, or of the worker's directory
		if err := files.RemoveLeftovers(uid); err != nil {
			return err
		}
	}
	pod.OpenExpiringLogs(&files, c.data().expiringLogsFile(), time.Time{}).Expire(time.Now())
	own := []string{c.API.Socket, c.GeneratedStateKey(), c.data().expiringLogsFile(), c.data().podAPIKeys(), c.data().RenewedCert(), c.LogDir()}
	own = append(own, c.renewedCopy(), c.data().snapshotsDir(), c.data().exitsDir(), string(c.data().addressFile()))
	for _, name := range []string{"attach", "exec", "exits", "join", "pods", "verifiers"} {
		own = append(own, filepath.Join(c.RunDir, name))
	}
	for _, name := range []string{"cni", "kubeconfig", "picketd.yaml", "pki", "pki.last", "pods", "volumes"} {
		own = append(own, filepath.Join(c.DataDir, name))
	}
	states, _ := filepath.Glob(filepath.Join(c.DataDir, "state.db*")) // including archived states
	for _, path := range append(own, states...) {
		if err := pod.RemoveTree(path); err != nil {
			return err
		}
	}
	for _, dir := range []string{c.RunDir, c.DataDir, c.Runtime.PodLogs, "/var/log/picket", c.Runtime.ContainerLogs} {
		_ = os.Remove(dir) // fails if the directory has other files
	}
	return nil
}
