package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"time"
)

// compareLifecycle runs a compose project through its start, a crash, a reboot and an update, under both systems.
func (h dockerHost) compareLifecycle(ctx context.Context, report *differences) error {
	const onThisHost = `printf 'services: {counter: {deploy: {placement: {constraints: [node.hostname == %s]}}}}' >host.yaml; `
	if err := h.useProject("scripts/compare/docker/lifecycle"); err != nil {
		return err
	}
	theirs, err := h.followLifecycle(ctx, "docker-compose up --detach", func() facts {
		out, _ := h.run(ctx, "docker", "logs", "lifecycle-counter-1") // the caller waits for the facts
		return factsOfDockerLog(out)
	})
	if _, downErr := h.shell(ctx, "docker-compose down --volumes"); err != nil || downErr != nil {
		return errors.Join(err, downErr)
	}
	if _, err := h.shell(ctx, fmt.Sprintf(onThisHost, h.name)+"picket create namespace lifecycle"); err != nil {
		return err
	}
	ours, err := h.followLifecycle(ctx, "picket apply -n lifecycle -f compose.yaml -f host.yaml", func() facts { return h.readFacts("lifecycle") })
	report.add(podCase{name: "a crash, a reboot and an update", mustStart: true}, ours, theirs)
	return err
}

// followLifecycle deploys the project, reboots the host and deploys a change. It collects what the containers print.
func (h dockerHost) followLifecycle(ctx context.Context, deploy string, read func() facts) (facts, error) {
	deployWith := func(variables string) error {
		_, err := h.shell(ctx, "printf '"+variables+"' >counter.env && "+deploy)
		return err
	}
	seen := facts{}
	for _, step := range []struct {
		awaited string
		cause   func() error
	}{
		{"crash", func() error { return deployWith(`CHANGED=1\nREMOVED=1`) }},
		{"reboot", func() error { return h.reboot(ctx) }},
		{"update", func() error { return deployWith("CHANGED=2") }},
	} {
		if err := step.cause(); err != nil {
			return nil, err
		}
		err := await(ctx, 100*time.Millisecond, func() error {
			maps.Copy(seen, h.comparable(read()))
			if seen[[2]string{"", "after the " + step.awaited + ", variables"}] == "" {
				return fmt.Errorf("no start after the %s", step.awaited)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return seen, nil
}

// reboot cuts the host's power, and starts both systems again.
func (h dockerHost) reboot(ctx context.Context) error {
	if err := sleep(ctx, 2*time.Second); err != nil { // both systems save the state of a new container meanwhile
		return err
	}
	if err := errors.Join(h.fleet.control.ip("link delete "+h.name), h.powerOff()); err != nil {
		return err
	}
	if err := h.fleet.powerOn(h.machine); err != nil {
		return err
	}
	if err := errors.Join(h.fleet.plugIn(h.machine), startContainerd(ctx, h.machine, withoutCRI)); err != nil {
		return err
	}
	if err := errors.Join(h.serve(ctx, "picketd"), h.startDockerd(ctx)); err != nil {
		return err
	}
	return await(ctx, 100*time.Millisecond, func() error { return h.do(ctx, "picket", "get", "--raw=/readyz") })
}

var helpFlag = regexp.MustCompile(`(?m)^ +(?:-\w, )?(--[\w-]+)`)

// checkFlags fails for a flag of docker run that picket does not know.
func (h dockerHost) checkFlags(ctx context.Context) error {
	help, err := h.run(ctx, "docker", "run", "--help")
	flags := helpFlag.FindAllStringSubmatch(help, -1)
	if err != nil || len(flags) == 0 {
		return errors.Join(err, errors.New("cannot list the flags of docker run"))
	}
	line := "picket create daemonset flags --dry-run=client"
	for _, match := range flags {
		if match[1] != "--help" {
			line += " " + match[1] + "=1"
		}
	}
	if out, _ := h.shell(ctx, line+" probe:1 2>&1 || true"); strings.Contains(out, "unknown flag") || !strings.Contains(out, "--ulimit") {
		return fmt.Errorf("picket does not know all flags of docker run: %s", out)
	}
	return nil
}
