package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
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
// directories. Pods get their stop signal and at most priority.ShutdownGrace to exit; preStop hooks do not run.
//
// If it fails, it can be called again.
func Uninstall(ctx context.Context, cfg Config) error {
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
		if err = (podRemover{cfg.data(), rt}).removePods(ctx); err == nil {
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
	return removeFiles(cfg)
}

// lockState acquires the lock of a running agent, so that no agent starts before the caller closes the file.
func (d dataDir) lockState() (*os.File, error) {
	f, err := os.Open(d.statePath())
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
	data dataDir
	rt   *runtime.Runtime
}

func (p podRemover) removePods(ctx context.Context) error {
	list, err := p.rt.Containers(ctx)
	if err != nil {
		return err
	}
	for _, container := range list {
		if container.State == runtime.ContainerRunning {
			_ = p.rt.SignalContainer(ctx, container.ID, "") // SIGKILL follows
		}
	}
	if err := p.waitForExit(ctx); err != nil {
		return err
	}
	uids, err := p.rt.PodUIDs(ctx)
	if err != nil {
		return err
	}
	for _, container := range list {
		if err := p.rt.RemoveContainer(ctx, container.ID); err != nil {
			return err
		}
		uids = append(uids, container.PodUID)
	}
	slices.Sort(uids)
	for _, uid := range slices.Compact(uids) {
		if err := p.rt.TearDownPod(ctx, runtime.PodConfig{UID: uid}); err != nil {
			return fmt.Errorf("pod %s: %w", uid, err)
		}
	}
	return nil
}

// waitForExit waits until every container has exited or its pod's grace period is over.
func (p podRemover) waitForExit(ctx context.Context) error {
	began := time.Now()
	for {
		list, err := p.rt.Containers(ctx)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(list, func(s runtime.ContainerStatus) bool {
			return s.State == runtime.ContainerRunning && time.Since(began) < p.gracePeriod(s.PodUID)
		}) {
			return nil
		}
		if !chans.Sleep(ctx, exitPollInterval) {
			return ctx.Err()
		}
	}
}

// gracePeriod returns a pod's grace period, but at most priority.ShutdownGrace.
func (p podRemover) gracePeriod(uid string) time.Duration {
	data, err := os.ReadFile(filepath.Join(p.data.podsDir(), uid+".json"))
	var r pods.Record
	if err == nil {
		err = json.Unmarshal(data, &r)
	}
	if err != nil || r.Pod == nil || r.Pod.Spec.TerminationGracePeriodSeconds == nil {
		return priority.ShutdownGrace
	}
	return min(pod.Grace(*r.Pod.Spec.TerminationGracePeriodSeconds), priority.ShutdownGrace)
}

// removeFiles removes the pods' logs, picket's files in dataDir and runDir, and the directories that are empty afterwards.
func removeFiles(c Config) error {
	entries, err := os.ReadDir(c.data().podsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	files := pod.Config{Dir: c.data().podsDir(), PodLogs: c.Runtime.PodLogs, ContainerLogs: c.Runtime.ContainerLogs, Log: slog.Default()}
	for _, e := range entries {
		uid, _, _ := strings.Cut(e.Name(), ".") // of the record, or of the worker's directory
		if err := files.RemoveLeftovers(uid); err != nil {
			return err
		}
	}
	pod.OpenExpiringLogs(&files, c.data().expiringLogsFile(), time.Time{}).Expire(time.Now())
	own := []string{c.API.Socket, c.generatedStateKey(), c.data().expiringLogsFile(), c.data().podAPIKeys(), c.data().renewedCert(), c.LogDir()}
	own = append(own, c.renewedCopy(), c.data().snapshotsDir(), string(c.data().addressFile()))
	for _, name := range []string{"attach", "exec", "exits", "join", "pods", "verifiers"} {
		own = append(own, filepath.Join(c.RunDir, name))
	}
	for _, name := range []string{"cni", "images", "kubeconfig", "picketd.yaml", "pki", "pki.last", "pods", "seccomp", "volumes"} {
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
