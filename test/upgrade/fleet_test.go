//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// fleet is three hosts whose programs are replaced one by one.
type fleet struct {
	*labtest.Fleet
	runs map[*lab.Host]build

	web, config, file daemon // as they were applied last
	count             int    // makes every change a new one
	hasToken          bool   // the container of the DaemonSet client
	later             *build // of the hosts that know what the next release adds; nil before there are any
}

func newFleet(t *testing.T, b build) *fleet {
	t.Helper()
	return newFleetWith(t, b, nil)
}

// newFleetWith is newFleet with plain hosts, as lab.Options.NoDoor selects them.
func newFleetWith(t *testing.T, b build, noDoor func(int) bool) *fleet {
	t.Helper()
	options := lab.Options{Binaries: b.dir, Unraised: true, Labels: labelsOf, NoDoor: noDoor, Log: t.Output()}
	f := &fleet{Fleet: labtest.NewFleet(t, 3, options), runs: map[*lab.Host]build{}}
	t.Cleanup(func() {
		if t.Failed() {
			f.keepLogs()
		}
	})
	for _, h := range f.Hosts {
		f.Must(h.Install(b.dir))
		f.runs[h] = b
	}
	f.Boot(f.Hosts...)
	return f
}

// keepLogs copies the agents' logs to where a person finds them when the lab is gone.
func (f *fleet) keepLogs() {
	for _, h := range f.Hosts {
		path := scratch(f.T, filepath.Base(f.T.Name())+"-"+h.Name+".log")
		f.T.Logf("the log of %s, which runs %s, is %s (%v)", h.Name, f.runs[h].name, path, os.WriteFile(path, []byte(h.Log()), 0o600))
	}
}

// install replaces a host's programs and restarts its agent.
func (f *fleet) install(h *lab.Host, b build) {
	f.T.Helper()
	f.Must(h.Install(b.dir))
	f.Must(h.Restart(f.T.Context()))
	f.runs[h] = b
	f.Must(f.Meet(f.T.Context()))
}

func (f *fleet) logf(format string, args ...any) {
	f.T.Logf(time.Now().Format("15:04:05 ")+format, args...)
}

func (f *fleet) apply(h *lab.Host, manifest string) {
	f.T.Helper()
	f.Run(h, manifest, "apply", "-f", "-")
}

// remove deletes DaemonSets, and waits until their containers have stopped.
func (f *fleet) remove(door *lab.Host, names ...string) {
	f.T.Helper()
	f.Run(door, "", append([]string{"delete", "daemonsets"}, names...)...)
	f.Eventually("the containers do not stop", func() error {
		running := map[string]string{}
		for _, h := range f.Hosts {
			if err := processesOn(f.T.Context(), h, running); err != nil { // a container may be removed while it is read
				return err
			}
		}
		if slices.ContainsFunc(names, func(name string) bool { return strings.Contains(fmt.Sprint(running), " of "+name+"-") }) {
			return fmt.Errorf("still running: %v", running)
		}
		return nil
	})
}

// write puts a file into a host's manifests directory.
func (f *fleet) write(h *lab.Host, name, manifest string) {
	f.T.Helper()
	f.Must(os.WriteFile(filepath.Join(h.ManifestsDir(), name), []byte(manifest), 0o600))
}

// processes are those of all containers, each with the time when it started and its pod.
func (f *fleet) processes() map[string]string {
	f.T.Helper()
	all := map[string]string{}
	for _, h := range f.Hosts {
		f.Must(processesOn(f.T.Context(), h, all))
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
