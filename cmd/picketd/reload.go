package main

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

const (
	// debounceDelay is how long the file's directory must be quiet before the file is read, and maxDebounceDelay limits the total wait.
	// Editors and Ansible write in several steps.
	debounceDelay    = 200 * time.Millisecond
	maxDebounceDelay = 2 * time.Second
)

// reloader applies new configurations while the agent runs.
type reloader struct {
	source *configSource
	agent  service
	logs   *logging
	notify notifier
	status *statusLine

	last    fileContent // the file as it was last read
	lastErr string
}

// run reloads the configuration until ctx is done: on every request, and after a change in the file's directory if the content differs.
func (r *reloader) run(ctx context.Context, requested <-chan reloadRequest, changed <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case o := <-requested:
			if err := r.reload(ctx, true); o.done != nil {
				o.done <- err
			}
		case <-changed:
			debounce(ctx, changed)
			_ = r.reload(ctx, false) // it has reported its error
		}
	}
}

// debounce returns when there has been no change for debounceDelay, or after maxDebounceDelay.
func debounce(ctx context.Context, changed <-chan struct{}) {
	quiet, deadline := time.NewTimer(debounceDelay), time.NewTimer(maxDebounceDelay)
	defer quiet.Stop()
	defer deadline.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-quiet.C:
			return
		case <-deadline.C:
			return
		case <-changed:
			quiet.Reset(debounceDelay)
		}
	}
}

// reload reads the file and applies it, or reports and returns why not.
func (r *reloader) reload(ctx context.Context, requested bool) error {
	now, err := r.source.read()
	if err == nil {
		err = r.checkNotLost(now, requested)
	}
	if (!requested && r.isUnchanged(now, err)) || ctx.Err() != nil {
		return nil
	}
	r.notify.send(reloadingState())
	defer r.notifyReady(ctx)
	r.lastErr = ""
	if err != nil {
		r.lastErr = err.Error()
		return r.rejectConfig([]string{err.Error()})
	}
	r.last = now
	l := r.source.resolve(now)
	for _, text := range l.warnings {
		r.logs.Warn(text)
	}
	if len(l.problems) > 0 {
		return r.rejectConfig(problemStrings(l.problems))
	}
	return r.applyConfig(l)
}

// checkNotLost returns an error if the file is gone, or if it has become empty and the reload was not requested. An empty file is more
// often half written or a mistake than a request for the defaults.
func (r *reloader) checkNotLost(now fileContent, requested bool) error {
	switch {
	case now.path == "" && r.last.path != "":
		return errors.New(r.last.path + ": no longer exists")
	case !requested && len(bytes.TrimSpace(now.data)) == 0 && len(bytes.TrimSpace(r.last.data)) > 0:
		return errors.New(now.path + ": is empty; to apply the empty file anyway, run systemctl reload picketd or send SIGHUP")
	}
	return nil
}

// isUnchanged reports whether the file and its error are the same as last time.
func (r *reloader) isUnchanged(now fileContent, err error) bool {
	if err != nil {
		return err.Error() == r.lastErr
	}
	return r.lastErr == "" && now.path == r.last.path && bytes.Equal(now.data, r.last.data)
}

// notifyReady notifies systemd that the reload is complete, unless the agent is stopping.
func (r *reloader) notifyReady(ctx context.Context) {
	if ctx.Err() == nil {
		r.notify.send(daemon.SdNotifyReady)
	}
}

// applyConfig passes a valid configuration to the agent and to the log.
func (r *reloader) applyConfig(l loadedConfig) error {
	l.config.Logger, l.config.Text = r.logs.Logger, r.last.data
	restart, err := r.agent.Reload(l.config)
	if err != nil {
		return r.rejectConfig([]string{err.Error()})
	}
	r.logs.configure(l.config.Log)
	r.agent.Reloaded(nil)
	r.logs.Info("configuration reloaded", "file", l.config.File)
	note := ""
	for _, key := range restart {
		r.logs.Warn("restart picketd to apply a changed key", "key", key)
	}
	if len(restart) > 0 {
		note = "restart needed to apply " + strings.Join(restart, ", ")
	}
	r.status.setNote(note)
	return nil
}

// rejectConfig keeps the old configuration. It reports the problems in the log, to the agent and to systemd, and returns them.
func (r *reloader) rejectConfig(problems []string) error {
	for _, text := range problems {
		r.logs.Error("rejected the new configuration; keeping the previous configuration", "error", oneLine(text))
	}
	err := errors.New(strings.Join(problems, "\n"))
	r.agent.Reloaded(err)
	r.status.setNote("rejected the new configuration: " + problems[0])
	return err
}

func problemStrings(problems []problem) []string {
	list := make([]string, len(problems))
	for i, p := range problems {
		list[i] = p.String()
	}
	return list
}
