//go:build upgrade

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/scripts/lab"
)

// patience is how long anything may take on a busy machine. A manifest file that was refused is retried after 30 s.
const patience = time.Minute

// fleet is three hosts whose programs are replaced one by one.
type fleet struct {
	*lab.Lab
	t    *testing.T
	runs map[*lab.Host]build

	web, config, file daemon // as they were applied last
	count             int    // makes every change a new one
	hasToken          bool   // the container of the DaemonSet client
	later             *build // of the hosts that know what the next release adds; nil before there are any
}

func newFleet(t *testing.T, b build) *fleet {
	t.Helper()
	l, err := lab.New("", 3, lab.Options{Binaries: b.dir, Unraised: true, Log: t.Output()})
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{Lab: l, t: t, runs: map[*lab.Host]build{}}
	t.Cleanup(func() {
		if t.Failed() {
			f.keepLogs()
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	for _, h := range l.Hosts {
		f.must(h.Install(b.dir))
		f.runs[h] = b
	}
	f.must(l.Start(t.Context()))
	f.must(l.Meet(t.Context()))
	return f
}

// keepLogs copies the agents' logs to where a person finds them when the lab is gone.
func (f *fleet) keepLogs() {
	for _, h := range f.Hosts {
		path := scratch(f.t, h.Name+".log")
		f.t.Logf("the log of %s is %s (%v)", h.Name, path, os.WriteFile(path, []byte(h.Log()), 0o600))
	}
}

// install replaces a host's programs and restarts its agent.
func (f *fleet) install(h *lab.Host, b build) {
	f.t.Helper()
	f.must(h.Install(b.dir))
	f.must(h.Restart(f.t.Context()))
	f.runs[h] = b
	f.must(f.Meet(f.t.Context()))
}

func (f *fleet) logf(format string, args ...any) {
	f.t.Logf(time.Now().Format("15:04:05 ")+format, args...)
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// try runs a command of the host's own picket.
func (f *fleet) try(h *lab.Host, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	cmd := h.Picket(ctx, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("picket %s on %s (%s): %w: %s", strings.Join(args, " "), h.Name, f.runs[h].name, err, exit.Stderr)
	}
	return string(out), err
}

func (f *fleet) picket(h *lab.Host, args ...string) string {
	f.t.Helper()
	out, err := f.try(h, "", args...)
	f.must(err)
	return out
}

func (f *fleet) apply(h *lab.Host, manifest string) {
	f.t.Helper()
	_, err := f.try(h, manifest, "apply", "-f", "-")
	f.must(err)
}

// write puts a file into a host's manifests directory.
func (f *fleet) write(h *lab.Host, name, manifest string) {
	f.t.Helper()
	f.must(os.WriteFile(filepath.Join(h.ManifestsDir(), name), []byte(manifest), 0o600))
}

// eventually waits until check finds nothing wrong any more.
func (f *fleet) eventually(what string, check func() error) {
	f.t.Helper()
	if err := until(check); err != nil {
		f.t.Fatalf("%s: %v", what, err)
	}
}

// until is eventually for other goroutines than the test's.
func until(check func() error) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		if err := check(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// processes are those of all containers, each with the time when it started and its pod.
func (f *fleet) processes() map[string]string {
	f.t.Helper()
	all := map[string]string{}
	for _, h := range f.Hosts {
		f.must(processesOn(f.t.Context(), h, all))
	}
	return all
}

func processesOn(ctx context.Context, h *lab.Host, all map[string]string) error {
	c, err := client.New(filepath.Join(h.Dir, "c", "c.sock"))
	if err != nil {
		return err
	}
	defer c.Close()
	spaces, err := c.NamespaceService().List(ctx)
	if err != nil {
		return err
	}
	for _, space := range spaces {
		ctx := namespaces.WithNamespace(ctx, space)
		containers, err := c.Containers(ctx)
		if err != nil {
			return err
		}
		for _, container := range containers {
			task, err := container.Task(ctx, nil)
			if err != nil {
				continue // it is made, and not started
			}
			if status, err := task.Status(ctx); err != nil || status.Status == client.Stopped {
				continue // releases differ in how long they keep the task of a finished init container
			}
			labels, err := container.Labels(ctx)
			if err != nil {
				return err
			}
			all[h.Name+" "+container.ID()] = fmt.Sprintf("process %d since %s of %s", task.Pid(), startOf(task.Pid()), labels["picket.io/pod-name"])
		}
	}
	return nil
}

// startOf is when a process started, in the kernel's ticks; empty when it has ended.
func startOf(pid uint32) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), ") ") // the name before may contain anything
	if fields := strings.Fields(rest); len(fields) > 19 {
		return fields[19]
	}
	return ""
}

// together runs f for every host at the same time.
func (f *fleet) together(do func(h *lab.Host) error) error {
	var g errgroup.Group
	for _, h := range f.Hosts {
		g.Go(func() error { return do(h) })
	}
	return g.Wait()
}
