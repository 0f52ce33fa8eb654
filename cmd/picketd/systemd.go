package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// statusInterval is how often the line in systemctl status is updated.
const statusInterval = 5 * time.Second

// notifier sends a state to the service manager: lines as in sd_notify(3). It is nil if there is no service manager.
type notifier func(state string)

func (n notifier) send(state string) {
	if n != nil {
		n(state)
	}
}

// newNotifier returns a notifier for systemd, or nil if systemd did not start picketd.
func newNotifier(log *slog.Logger) notifier {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return nil
	}
	var once sync.Once
	return func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			once.Do(func() { log.Warn("cannot send a status notification to systemd", "error", err) })
		}
	}
}

// isHostShuttingDown reports whether systemd stops this service because the host shuts down. It needs no D-Bus and recognises every kind of
// shutdown. (The kubelet delays a shutdown with a lock of logind instead. That is limited by InhibitDelayMaxSec, 5 s unless an
// administrator raises it for all, and works only for shutdowns that logind was asked for.)
func isHostShuttingDown(booted string) bool {
	if _, err := os.Lstat(booted); err != nil {
		return false // no systemd
	}
	ctx, cancel := context.WithTimeout(context.Background(), systemctlTimeout)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // the exit code is 0 only for "running"
	return strings.TrimSpace(string(state)) == "stopping"
}

// systemdBooted exists if systemd is the host's init system: sd_booted(3).
const systemdBooted = "/run/systemd/system"

// systemctlTimeout limits the wait for systemctl, because systemd may be busy with stopping everything.
const systemctlTimeout = 5 * time.Second

// reloadingState returns the state that systemd requires at the start of a reload; SdNotifyReady ends the reload.
func reloadingState() string { return daemon.SdNotifyReloading + "\n" + daemon.SdNotifyMonotonicUsec() }

// feedWatchdog signals systemd four times per interval that the agent is alive, until ctx ends. While alive returns an error it sends
// nothing. After the interval systemd then kills and restarts the agent; the pods continue to run.
func feedWatchdog(ctx context.Context, interval time.Duration, alive func() error, notify notifier, log *slog.Logger) {
	ticker := time.NewTicker(interval / 4)
	defer ticker.Stop()
	for {
		if err := alive(); err != nil {
			log.Error("liveness check failed; the systemd watchdog will restart the agent unless it recovers", "error", err)
		} else {
			notify.send(daemon.SdNotifyWatchdog)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// statusLine keeps the line that systemctl status shows.
type statusLine struct {
	summary func() string
	notify  notifier

	mu   sync.Mutex
	note string // an addition for the administrator
	sent string
}

// setNote sets an addition to the line; "" removes it.
func (s *statusLine) setNote(text string) {
	s.mu.Lock()
	s.note = text
	s.mu.Unlock()
	s.publish()
}

// publish sends the line if it has changed.
func (s *statusLine) publish() {
	line := s.summary()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.note != "" {
		line += "; " + s.note
	}
	line = "STATUS=" + oneLine(line)
	if line != s.sent {
		s.sent = line
		s.notify.send(line)
	}
}

// run updates the line until ctx ends.
func (s *statusLine) run(ctx context.Context) {
	ticker := time.NewTicker(statusInterval)
	defer ticker.Stop()
	for {
		s.publish()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
