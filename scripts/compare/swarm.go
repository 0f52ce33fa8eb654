package main

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"
)

// startDocker starts containerd and dockerd, and loads the probe's image.
func startDocker(ctx context.Context, m *machine) error {
	if err := startContainerd(ctx, m, withoutCRI); err != nil {
		return err
	}
	return startDockerd(ctx, m)
}

func startDockerd(ctx context.Context, m *machine, flags ...string) error {
	if err := m.serve(ctx, append([]string{"dockerd", "--containerd=/run/containerd/containerd.sock"}, flags...)...); err != nil {
		return err
	}
	client := m.api("unix", "/run/docker.sock", nil)
	defer client.CloseIdleConnections()
	if err := await(ctx, 50*time.Millisecond, func() error { return getJSON(ctx, client, "http://docker/version", nil) }); err != nil {
		return err
	}
	return m.do(ctx, "docker", "load", "--input", probeArchive)
}

// swarm has one manager, which runs no tasks, and three workers.
type swarm struct {
	// hostNetwork starts containers faster than the default bridge, but Swarm then waits 2 seconds before it stops a task.
	hostNetwork bool

	protection protection
	manager    *machine
	client     *http.Client
	image      string // an ID: with a tag, a worker first asks the registry
}

func (s *swarm) start(ctx context.Context, f *fleet) error {
	s.manager, s.client, s.image = f.control, f.control.api("unix", "/run/docker.sock", nil), f.images.probeID
	if err := each(f.machines(), func(m *machine) error { return startDocker(ctx, m) }); err != nil {
		return err
	}
	if err := s.manager.do(ctx, "docker", "swarm", "init", "--advertise-addr", s.manager.address, "--availability=drain"); err != nil {
		return err
	}
	token, err := s.manager.run(ctx, "docker", "swarm", "join-token", "--quiet", "worker")
	if err != nil {
		return err
	}
	return each(f.hosts, func(h *machine) error {
		return h.do(ctx, "docker", "swarm", "join", "--token", token, "--advertise-addr", h.address, s.manager.address+":2377")
	})
}

func (s *swarm) create(ctx context.Context, daemon, record string) error {
	args := []string{
		"docker", "service", "create", "--detach", "--no-resolve-image", "--name", daemon, "--mode=global", "--restart-delay=0s",
		"--update-parallelism=1", "--update-delay=0s", "--update-monitor=1ns", "--mount", "type=bind,src=" + recordDir + ",dst=" + recordDir,
		"--rollback-parallelism=0", "--rollback-monitor=1ns",
		"--log-driver=json-file", "--log-opt=max-size=10m", "--log-opt=compress=true", "--log-opt=max-file=" + keptLogFiles,
	}
	if s.hostNetwork {
		args = append(args, "--network=host")
	}
	if s.protection.checked {
		args = append(args, "--health-cmd="+checkCommand, "--health-interval=1s", "--health-timeout=1s", "--health-retries=3")
	}
	return s.manager.do(ctx, slices.Concat(args, []string{s.image}, s.protection.probeArgs(record))...)
}

func (s *swarm) update(ctx context.Context, daemon, record string) error {
	args := []string{"docker", "service", "update", "--detach", "--no-resolve-image", "--args", strings.Join(s.protection.probeArgs(record), " "), daemon}
	if s.protection.on { // the delay keeps the bad version on one host
		args = append(args, "--update-failure-action=rollback", "--update-monitor=2s", "--update-delay=2s")
	}
	return s.manager.do(ctx, args...)
}

// protect cannot allow restarts: Swarm counts the first exit of an updated task as a failure, whatever its restart policy is.
func (s *swarm) protect(_ context.Context, p protection) error {
	s.protection = p
	return nil
}

func (s *swarm) remove(ctx context.Context, daemon string) error {
	return s.manager.do(ctx, "docker", "service", "rm", daemon)
}

func (s *swarm) readyHosts(ctx context.Context) (ready int, err error) {
	var nodes []struct {
		Spec   struct{ Role string }
		Status struct{ State string }
	}
	err = getJSON(ctx, s.client, "http://docker/nodes", &nodes)
	for _, node := range nodes {
		if node.Spec.Role == "worker" && node.Status.State == "ready" {
			ready++
		}
	}
	return ready, err
}
