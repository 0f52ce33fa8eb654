package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/scripts/lab"
)

// startSupervisor starts this program again as the fleet's supervisor and returns when all hosts are ready.
func (p workspace) startSupervisor(ctx context.Context, n int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := p.create(); err != nil {
		return err
	}
	log, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(self, "serve", strconv.Itoa(n))
	cmd.Dir, cmd.Stdout, cmd.Stderr = p.root, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("cannot start the fleet: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			failure := fmt.Errorf("the fleet did not start (%w):\n%s", err, sandbox.LogTail(p.logFile(), 40))
			return errors.Join(failure, p.remove())
		case <-ctx.Done():
			_ = cmd.Process.Signal(syscall.SIGTERM)
			return errors.Join(ctx.Err(), <-ended, p.remove())
		case <-time.After(50 * time.Millisecond):
			if _, err := p.request(ctx, http.MethodGet, "/"); err == nil {
				return nil
			}
		}
	}
}

// stopFleet stops the supervisor, which removes the lab, and waits for it. It also removes the leftovers of a killed supervisor.
func stopFleet(ctx context.Context, p workspace) error {
	dir := p.fleetDir()
	if p.hasFleetInCheckout() {
		dir = p.link()
	}
	pid, runs := lab.Owner(dir)
	if !runs && !file.Exists(dir) && !file.Exists(p.storage) {
		fmt.Println("No fleet is running.")
		return nil
	}
	if runs {
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("cannot stop the fleet: %w", err)
		}
	}
	for ; runs; _, runs = lab.Owner(dir) {
		if !chans.Sleep(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
	if err := p.remove(); err != nil {
		return fmt.Errorf("the fleet has stopped, but the cleanup is incomplete: %w", err)
	}
	fmt.Println("Stopped the fleet and removed its containers and files.")
	return nil
}

// sendAction asks the supervisor to simulate or end a failure.
func (p workspace) sendAction(ctx context.Context, verb, host string) error {
	path := "/" + verb
	if verb != "heal" {
		path += "/" + host
	}
	body, err := p.request(ctx, http.MethodPost, path)
	if errors.Is(err, os.ErrPermission) {
		return errors.New("another user has started the fleet: run this command with sudo")
	}
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("no fleet is running for %s: change to the root of the checkout, or run make fleet", p.root)
	}
	fmt.Print(body)
	return err
}

// request sends a request to the supervisor.
func (p workspace) request(ctx context.Context, method, path string) (string, error) {
	body, err := sandbox.Request(ctx, sandbox.Client("", "unix", p.controlSocket()), method, "http://fleet"+path, "")
	if err != nil && len(body) > 0 {
		return "", errors.New(string(bytes.TrimSpace(body)))
	}
	return string(body), err
}
