package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
)

const (
	hostCount = 3

	probeImage, probeArchive = "docker.io/library/probe:1", "/var/lib/images/probe.tar"
	pauseImage, pauseArchive = "docker.io/library/pause:1", "/var/lib/images/pause.tar"
	// recordDir is the host's directory in which probes record their starts and stops. Containers mount it at the same path.
	recordDir = "/var/lib/records"
)

// A system is one of the compared products, installed on a fleet.
type system interface {
	// start starts the system's services. It need not wait until the hosts are ready.
	start(ctx context.Context, f *fleet) error
	// readyHosts returns how many hosts the system shows as ready.
	readyHosts(ctx context.Context) (int, error)
	// create and update run the system's own command, which does not wait for the containers. The probe writes to the file record.
	create(ctx context.Context, daemon, record string) error
	update(ctx context.Context, daemon, record string) error
	remove(ctx context.Context, daemon string) error
}

// fleet is three hosts and a machine for the control plane, which also has the bridge that connects them. No link leads anywhere else.
type fleet struct {
	contender
	system
	dir     string
	images  images
	control *machine
	hosts   []*machine
}

// startFleet returns when all hosts are ready. The caller must close the fleet, also after an error.
func startFleet(ctx context.Context, c contender, o options) (*fleet, error) {
	f := &fleet{contender: c, system: c.newSystem(), images: o.images}
	var err error
	f.dir, err = os.MkdirTemp(o.dir, c.id)
	if err != nil {
		return f, err
	}
	f.control = &machine{name: "control", address: "10.215.0.10"}
	for i := 1; i <= hostCount; i++ {
		f.hosts = append(f.hosts, &machine{name: fmt.Sprintf("host-%d", i), address: fmt.Sprintf("10.215.0.%d", i)})
	}
	for _, m := range f.machines() {
		m.dir, m.path = filepath.Join(f.dir, m.name), o.path
		if err := errors.Join(f.images.copyTo(m), os.MkdirAll(m.dir+recordDir, 0o755)); err != nil {
			return f, err
		}
		if err := f.powerOn(m); err != nil {
			return f, err
		}
	}
	if err := f.connect(); err != nil {
		return f, err
	}
	if err := f.start(ctx, f); err != nil {
		return f, err
	}
	return f, f.awaitReady(ctx, hostCount)
}

func (f *fleet) machines() []*machine {
	if f.control == nil {
		return nil
	}
	return append([]*machine{f.control}, f.hosts...)
}

func (f *fleet) powerOn(m *machine) error {
	return m.powerOn("picket-compare-" + filepath.Base(f.dir) + "-" + m.name)
}

func (f *fleet) connect() error {
	if err := errors.Join(f.control.ip("link add eth0 address 02:00:00:00:00:10 type bridge"), f.control.raiseLinks()); err != nil {
		return err
	}
	return each(f.hosts, f.plugIn)
}

// plugIn connects a host to the bridge.
func (f *fleet) plugIn(h *machine) error {
	err := f.control.ip("link add "+h.name+" type veth peer name eth0 netns "+h.pid(), "link set "+h.name+" master eth0 up")
	return errors.Join(err, h.raiseLinks())
}

func (f *fleet) awaitReady(ctx context.Context, want int) error {
	return await(ctx, 50*time.Millisecond, func() error {
		ready, err := f.readyHosts(ctx)
		if err == nil && ready != want {
			err = fmt.Errorf("%d hosts are ready, not %d", ready, want)
		}
		return err
	})
}

// explain adds the system's name and logs to an error.
func (f *fleet) explain(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	var logs string
	for _, m := range f.machines() {
		logs += m.logTails()
	}
	return fmt.Errorf("%s: %w%s", f.name, err, logs)
}

func (f *fleet) close() error { return each(f.machines(), (*machine).powerOff) }

// each calls f for all items concurrently, and returns the first error.
func each[T any](items []T, f func(T) error) error {
	var group errgroup.Group
	for _, item := range items {
		group.Go(func() error { return f(item) })
	}
	return group.Wait()
}

// withoutCRI is containerd's configuration for all systems but Kubernetes.
const withoutCRI = `disabled_plugins = ["io.containerd.grpc.v1.cri"]`

func startContainerd(ctx context.Context, m *machine, config string) error {
	if err := m.write("/etc/containerd/config.toml", "version = 2\n"+config); err != nil {
		return err
	}
	if err := m.serve(ctx, "containerd"); err != nil {
		return err
	}
	return await(ctx, 50*time.Millisecond, func() error { return m.do(ctx, "test", "-S", "/run/containerd/containerd.sock") })
}

// images are the archives that every machine has.
type images struct {
	dir     string
	probeID string
	probe   runtimetest.Image
}

// buildImages builds the daemon's image, and a stand-in for Kubernetes' pause image: a static C program that sleeps.
func buildImages(o options, source string) (images, error) {
	content, err := sandbox.BuildProgram(source)
	if err != nil {
		return images{}, err
	}
	i := images{dir: o.dir}
	_, err = i.write(pauseArchive, pauseImage, runtimetest.Image{Config: v1.Config{Entrypoint: []string{"sleep", "1000000"}}})
	if err != nil {
		return i, err
	}
	probe := runtimetest.Image{
		Config: v1.Config{Entrypoint: []string{"/probe"}, Labels: probeLabels},
		Files:  map[string]runtimetest.File{"/probe": {Content: content, Mode: 0o755}},
	}
	if o.docker {
		probe = dockerProbeImage(probe)
	}
	i.probe = probe
	i.probeID, err = i.write(probeArchive, probeImage, probe)
	return i, err
}

func (i images) write(archive, name string, spec runtimetest.Image) (id string, err error) {
	image, err := spec.Build()
	if err != nil {
		return "", err
	}
	hash, err := image.ConfigName()
	return hash.String(), errors.Join(err, runtimetest.WriteArchive(filepath.Join(i.dir, filepath.Base(archive)), name, image))
}

func (i images) copyTo(m *machine) error {
	link := func(archive string) error {
		return os.Link(filepath.Join(i.dir, filepath.Base(archive)), m.dir+archive)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(m.dir+probeArchive), 0o755), link(probeArchive), link(pauseArchive))
}
