package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/testkit/sandbox"
)

// stepTimeout limits each command and each wait.
const stepTimeout = 2 * time.Minute

// machine is a host or a control plane, with its own namespaces and cgroup.
type machine struct {
	name, address string
	dir           string // the machine's /var/lib is dir/var/lib, and so on
	path          string // its $PATH
	cgroup        cgroup

	first    *exec.Cmd // its process 1
	services sync.WaitGroup
}

// powerOn returns when the machine's namespaces are set up.
func (m *machine) powerOn(cgroupName string) (err error) {
	m.cgroup, err = findCgroup(cgroupName)
	if err != nil {
		return err
	}
	cmd := exec.Command("/proc/self/exe", bootCommand, m.dir, cgroupName)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setpgid:    true,
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
	}
	in, err := cmd.StdinPipe() // closed even if this process is killed
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	m.first = cmd
	if _, err = in.Write([]byte{'\n'}); err == nil {
		_, err = out.Read(make([]byte, 1)) // the echo
	}
	if err != nil {
		return fmt.Errorf("cannot boot %s: %w", m.name, err)
	}
	return nil
}

// powerOff kills all processes of the machine.
func (m *machine) powerOff() error {
	if m.first == nil {
		return nil
	}
	err := m.first.Process.Kill()
	_ = m.first.Wait() // it was killed
	m.services.Wait()
	return errors.Join(err, sandbox.RemoveCgroups(slices.Collect(maps.Values(m.cgroup))...))
}

func (m *machine) pid() string { return strconv.Itoa(m.first.Process.Pid) }

// write writes a file in one of the directories that mountDisk redirects.
func (m *machine) write(path, content string) error { return writeFile(m.dir+path, content) }

// command inherits no environment, so that no variable can point a client to another server.
func (m *machine) command(ctx context.Context, args ...string) *exec.Cmd {
	enter := []string{"--target", m.pid(), "--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup", "--"}
	cmd := exec.CommandContext(ctx, "nsenter", slices.Concat(enter, args)...)
	cmd.Env = []string{"PATH=" + m.path, "HOME=/var/lib", "TMPDIR=/var/tmp", "CHECKPOINT_DISABLE=1"}
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	return cmd
}

// run runs a command on the machine, and returns its output.
func (m *machine) run(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	out, err := sandbox.Output("", m.command(ctx, args...))
	if err != nil {
		return "", fmt.Errorf("%s: %w", m.name, err)
	}
	return strings.TrimSpace(out), nil
}

func (m *machine) do(ctx context.Context, args ...string) error {
	_, err := m.run(ctx, args...)
	return err
}

// serve starts a program in the machine's cgroup. It runs until powerOff, and logs to /var/log.
func (m *machine) serve(ctx context.Context, args ...string) error {
	const enterCgroup = `for file in ` + cgroupRoot + `/*/cgroup.procs; do echo 0 >"$file" || exit; done; exec "$@" >"/var/log/$1.log" 2>&1`
	cmd := m.command(context.WithoutCancel(ctx), slices.Concat([]string{"sh", "-c", enterCgroup, "sh"}, args)...)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	m.services.Go(func() { _ = cmd.Wait() }) // an early exit fails the next wait, which prints the logs
	return nil
}

// ip runs iproute2 commands in the machine's network. They may name other machines by their pid.
func (m *machine) ip(commands ...string) error { return sandbox.IP(m.network(), commands...) }

func (m *machine) raiseLinks() error {
	return m.ip("link set lo up", "addr add "+m.address+"/24 dev eth0", "link set eth0 up")
}

func (m *machine) network() string { return "/proc/" + m.pid() + "/ns/net" }

// api returns a client for a server on the machine, at a Unix socket or a TCP address.
func (m *machine) api(network, address string, config *tls.Config) *http.Client {
	if network == "unix" {
		address = "/proc/" + m.pid() + "/root" + address
	}
	dial := sandbox.Dialer(m.network(), network, address)
	return &http.Client{Transport: &http.Transport{DialContext: dial, TLSClientConfig: config}, Timeout: 10 * time.Second}
}

// getJSON only checks the status if into is nil.
func getJSON(ctx context.Context, client *http.Client, url string, into any) error {
	body, err := sandbox.Request(ctx, client, http.MethodGet, url, "")
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// logTails returns the last lines of each service's log.
func (m *machine) logTails() string {
	var out strings.Builder
	files, _ := filepath.Glob(m.dir + "/var/log/*.log")
	for _, file := range files {
		fmt.Fprintf(&out, "\n%s, %s:", m.name, filepath.Base(file))
		for line := range strings.SplitSeq(sandbox.LogTail(file, 4), "\n") {
			fmt.Fprintf(&out, "\n  %.300s", line)
		}
	}
	return out.String()
}

// await polls until check returns nil. After stepTimeout it returns the last error.
func await(ctx context.Context, interval time.Duration, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		err := check()
		if err == nil {
			return nil
		}
		if stop := sleep(ctx, interval); stop != nil {
			return fmt.Errorf("%w: %w", stop, err)
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	chans.Sleep(ctx, d)
	return ctx.Err()
}
