package main

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/picketd/picket/agent"
)

// service has the methods of the agent that this command uses.
type service interface {
	Run(ctx context.Context, ready func()) error
	Reload(cfg agent.Config) (restart []string, err error)
	Reloaded(err error)
	Alive() error
	Summary() string
	FleetSize() int
	ShutDown(ctx context.Context)
	Left() <-chan struct{}
}

// supervisor runs one agent and handles signals, systemd and changes of the configuration file.
type supervisor struct {
	process
	source  *configSource
	logs    *logging
	notify  notifier
	initial fileContent // the configuration that the agent starts with

	reloads        chan reloadRequest // from SIGHUP and picketd reload
	watchdog       time.Duration      // 0: systemd's watchdog is off
	watch          func(ctx context.Context, path string, log *slog.Logger) <-chan struct{}
	serveReloads   func(ctx context.Context, requests chan<- reloadRequest, log *slog.Logger)
	isShuttingDown func() bool
	background     sync.WaitGroup
}

func newSupervisor(s *configSource, p process, logs *logging, notify notifier, first fileContent) *supervisor {
	watchdog, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		logs.Warn("cannot read the systemd watchdog settings; sending no keep-alive notifications", "error", err)
	}
	return &supervisor{
		process: p, source: s, logs: logs, notify: notify, initial: first,
		reloads: make(chan reloadRequest, 1), watchdog: watchdog, watch: watchFile, serveReloads: serveReloads, isShuttingDown: func() bool { return isHostShuttingDown(systemdBooted) },
	}
}

// errSecondSignal is returned after a second signal: the process exits without waiting for anything.
var errSecondSignal = errors.New("stopped by a second signal before the shutdown was complete")

// run starts the agent, and handles signals until the agent stops.
func (d *supervisor) run(cfg agent.Config) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- d.runAgent(ctx, cfg) }()
	for {
		select {
		case err := <-done:
			return err
		case sig := <-d.signals:
			switch {
			case sig == syscall.SIGHUP:
				d.queueReload()
			case ctx.Err() != nil:
				return errSecondSignal
			default:
				d.logs.Info("stopping", "signal", sig.String())
				d.notify.send(daemon.SdNotifyStopping)
				cancel()
			}
		}
	}
}

// queueReload requests a reload. If a request is already queued, that request will read the current file.
func (d *supervisor) queueReload() {
	select {
	case d.reloads <- reloadRequest{}:
	default:
	}
}

// runAgent starts the agent and runs it until it stops. The background goroutines stop with it.
func (d *supervisor) runAgent(ctx context.Context, cfg agent.Config) error {
	a, err := d.start(cfg)
	if err != nil {
		return err
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx)) // outlives ctx: the watchdog needs signals until the agent has stopped
	defer d.background.Wait()
	defer cancel()
	d.background.Go(func() { adaptToStarvation(life, a.FleetSize) })
	d.background.Go(func() {
		select {
		case <-a.Left():
			d.notify.send(daemon.SdNotifyStopping) // systemd ignores a start of an active unit, but queues one while the unit stops
		case <-life.Done():
		}
	})
	err = a.Run(d.agentContext(ctx, life, a), func() { d.onReady(ctx, life, a) })
	switch {
	case err == nil && ctx.Err() == nil:
		return errors.New("the agent stopped unexpectedly")
	case (errors.Is(err, context.Canceled) || errors.Is(err, agent.ErrRestart)) && ctx.Err() != nil:
		return nil
	}
	return err
}

// agentContext returns the context for the agent's Run. It is cancelled after ctx and, if the host is shutting down, only after the pods
// have stopped. containerd is still running then: systemd stops picketd first, because picketd depends on containerd.
func (d *supervisor) agentContext(ctx, life context.Context, a service) context.Context {
	runCtx, cancel := context.WithCancel(life)
	d.background.Go(func() {
		defer cancel()
		select {
		case <-life.Done():
			return
		case <-ctx.Done():
		}
		if d.isShuttingDown() {
			a.ShutDown(life)
		}
	})
	return runCtx
}

// onReady notifies systemd that the agent is ready, and starts the background goroutines.
func (d *supervisor) onReady(ctx, life context.Context, a service) {
	d.notify.send(daemon.SdNotifyReady)
	d.background.Go(func() { returnMemory(life.Done(), a.FleetSize) })
	st := &statusLine{summary: a.Summary, notify: d.notify}
	if d.notify != nil {
		d.background.Go(func() { st.run(life) })
	}
	if d.notify != nil && d.watchdog > 0 {
		d.background.Go(func() { feedWatchdog(life, d.watchdog, a.Alive, d.notify, d.logs.Logger) })
	}
	r := &reloader{source: d.source, agent: a, logs: d.logs, notify: d.notify, status: st, last: d.initial}
	path, _, err := d.source.filePath()
	if err != nil {
		return // cannot happen: the path was resolved a moment ago
	}
	// runAgent does not wait for this goroutine: a reload calls the agent's loop, which no longer responds once the agent stops.
	go r.run(ctx, d.reloads, d.watch(ctx, path, d.logs.Logger))
	d.background.Go(func() { d.serveReloads(life, d.reloads, d.logs.Logger) })
}
