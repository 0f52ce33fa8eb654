package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/scripts/lab"
)

// commandTimeout ends a command that waits for a fleet that does not work.
const commandTimeout = 90 * time.Second

// The commands that change the DaemonSet hello.
const (
	goodChange = "sed 's/Hello from/Hi from/' configs/examples/hello.yaml | picket apply -f - --wait"
	badChange  = "sed 's/while true/whle true/' configs/examples/hello.yaml | picket apply -f - --wait"
	correction = "picket apply -f configs/examples/hello.yaml --wait 2>&1 | tail -n 1"
)

// demo is what make run shows. It runs each command in a shell, as it prints it.
type demo struct{ lab *lab.Lab }

func (d demo) show(ctx context.Context) error {
	// An update would wait for a host that the user has turned off, in a fleet that was already running.
	if err := d.runQuietly(ctx, "picket wait --for=condition=Ready nodes --all --timeout=10s"); err != nil {
		fmt.Print("A host is down, so the examples are not shown. Run \"bin/lab heal\" or \"bin/lab boot HOST\", and try again.\n\n")
		return ctx.Err()
	}
	for _, part := range []func(context.Context) error{d.startExamples, d.protect, d.makeGoodChange, d.makeBadChange, d.correct} {
		if err := part(ctx); err != nil {
			return err
		}
		fmt.Println()
	}
	return nil
}

func (d demo) startExamples(ctx context.Context) error {
	fmt.Println("# 1. Start the examples. The hosts have no internet access: a local registry serves this machine's busybox.")
	return d.run(ctx, "picket apply -f configs/examples --wait")
}

func (d demo) protect(ctx context.Context) error {
	fmt.Println("# 2. Protect the fleet. A change must then work on one host, the canary, for a soak time of two minutes.")
	if err := d.run(ctx, "picket protect"); err != nil {
		return err
	}
	fmt.Println("# For this fleet, the soak time is shortened to 10 seconds.")
	return d.run(ctx, `picket -n kube-system patch configmap picket-defaults -p '{"data":{"wave-soak":"10s"}}'`)
}

func (d demo) makeGoodChange(ctx context.Context) error {
	fmt.Println("# 3. A good change goes to the canary, and then to all hosts.")
	return d.run(ctx, goodChange)
}

func (d demo) makeBadChange(ctx context.Context) error {
	before, err := d.containers(ctx)
	if err != nil {
		return err
	}

	fmt.Println("# 4. A typo stops at the canary, and is rolled back. So this command fails.")
	err = d.run(ctx, badChange)
	if _, hasFailed := errors.AsType[*exec.ExitError](err); !hasFailed {
		return errors.Join(errors.New("the bad change was not rolled back"), err)
	}
	// The pods are listed when the canary's failed pod is gone, and its restored pod is ready.
	const awaitRollback = "while picket get pods -l app=hello --no-headers | grep -v ' 1/1 *Running '; do sleep 0.2; done"
	if err := d.runQuietly(ctx, awaitRollback); err != nil {
		return err
	}
	if err := d.run(ctx, "picket get pods -l app=hello -o wide --sort-by=.spec.nodeName"); err != nil {
		return err
	}

	after, err := d.containers(ctx)
	if err != nil {
		return err
	}
	var untouched []string
	for id, host := range before {
		if after[id] == host {
			untouched = append(untouched, host)
		}
	}
	slices.Sort(untouched)
	if len(untouched) > 0 {
		fmt.Printf("# hello never stopped on %s: the same containers run as before the typo.\n", strings.Join(untouched, " and "))
	}
	return nil
}

func (d demo) correct(ctx context.Context) error {
	fmt.Println("# 5. Correct the typo. The correction has a canary too.")
	return d.run(ctx, correction)
}

// containers returns the hosts of hello's running containers, by the container's ID.
func (d demo) containers(ctx context.Context) (map[string]string, error) {
	var out strings.Builder
	if err := d.execute(ctx, "picket get pods -l app=hello -o json", &out, os.Stderr); err != nil {
		return nil, err
	}
	var pods corev1.PodList
	if err := json.Unmarshal([]byte(out.String()), &pods); err != nil {
		return nil, fmt.Errorf("cannot read the list of pods: %w", err)
	}
	hosts := map[string]string{}
	for _, pod := range pods.Items {
		for _, c := range pod.Status.ContainerStatuses {
			if c.State.Running != nil {
				hosts[c.ContainerID] = pod.Spec.NodeName
			}
		}
	}
	return hosts, nil
}

// run prints a command line and its output.
func (d demo) run(ctx context.Context, line string) error {
	fmt.Println("$ " + line)
	return d.execute(ctx, line, os.Stdout, os.Stdout)
}

func (d demo) runQuietly(ctx context.Context, line string) error {
	return d.execute(ctx, line, nil, nil)
}

// execute runs a command line, in which picket uses the socket of the first host.
func (d demo) execute(ctx context.Context, line string, stdout, stderr io.Writer) error {
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, fmt.Errorf("it did not end within %s", commandTimeout))
	defer cancel()

	picket := d.lab.Hosts[0].Picket(ctx)
	cmd := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", line)
	cmd.Env = append(picket.Env, "PATH="+filepath.Dir(picket.Path)+":"+os.Getenv("PATH"))
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", line, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

// loggedProblems returns the last warnings and errors in the log of each host.
func loggedProblems(l *lab.Lab) string {
	const linesPerHost = 3
	var text strings.Builder
	for _, h := range l.Hosts {
		var problems []string
		for line := range strings.Lines(h.Log()) {
			if strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR") {
				problems = append(problems, "  "+line)
			}
		}
		if len(problems) > 0 {
			last := problems[max(0, len(problems)-linesPerHost):]
			fmt.Fprintf(&text, "The last problems in the log of %s:\n%s", h.Name, strings.Join(last, ""))
		}
	}
	return text.String()
}
