package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/scripts/lab"
)

// restartAfter is the RestartSec of systemd/picketd.service.
const restartAfter = 2 * time.Second

// exitLeft is its RestartPreventExitStatus.
const exitLeft = 3

// serve is the fleet's supervisor. If the checkout is deleted, nobody can run make fleet-down any more, so it then removes the fleet itself.
func serve(ctx context.Context, p workspace, n int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for chans.Sleep(ctx, time.Second) {
			if p.isAbandoned() {
				return
			}
		}
	}()

	if err := runHosts(ctx, p, n); err != nil || !p.isAbandoned() {
		return err
	}
	return p.remove()
}

// runHosts runs the hosts until ctx is done, and then removes the lab.
func runHosts(ctx context.Context, p workspace, n int) (err error) {
	l, err := lab.New(p.fleetDir(), n, lab.Options{Binaries: p.binDir(), Log: os.Stderr})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	// The hosts usually fail for the same reason. So the first host starts alone, and the error has only its log.
	if err := l.Hosts[0].Start(ctx); err != nil {
		return fmt.Errorf("%s: %w", l.Hosts[0].Name, err)
	}
	if err := l.Start(ctx); err != nil {
		return err
	}
	if err := l.Meet(ctx); err != nil {
		return fmt.Errorf("%w\n%s", err, loggedProblems(l))
	}
	for _, h := range l.Hosts {
		if err := shareHost(h); err != nil {
			return err
		}
	}

	listener, err := net.Listen("unix", p.controlSocket())
	if err != nil {
		return err
	}
	if err := share(p.controlSocket(), l.Dir); err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /heal", func(w http.ResponseWriter, _ *http.Request) { respond(w, l.Heal(), "All hosts are connected.") })
	server := &http.Server{Handler: mux}
	var wg sync.WaitGroup
	for _, h := range l.Hosts {
		k := &hostSupervisor{lab: l, host: h, actions: make(chan hostAction)}
		mux.Handle("POST /{verb}/"+h.Name, k)
		wg.Go(func() { k.run(ctx) })
	}
	mux.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, fmt.Sprintf("unknown host in %s: the hosts are %s to %s", r.URL.Path, l.Hosts[0].Name, l.Hosts[n-1].Name), http.StatusNotFound)
	})
	go func() { _ = server.Serve(listener) }() // ends with Close
	wg.Wait()
	return server.Close()
}

// hostSupervisor simulates systemd and the power switch of one host.
type hostSupervisor struct {
	lab     *lab.Lab
	host    *lab.Host
	actions chan hostAction
}

// hostAction is a user's request to cut, kill, crash or boot a host.
type hostAction struct {
	verb string
	done chan<- error
}

// run restarts the agent when it exits, as systemd would, until ctx is done. An agent that exits with exitLeft is not restarted.
func (k *hostSupervisor) run(ctx context.Context) {
	ended, again := k.host.Ended(), (<-chan time.Time)(nil)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			ended = nil
			if code := k.host.ExitCode(); code == exitLeft {
				log.Printf("%s: the host has left the fleet", k.host.Name)
			} else {
				log.Printf("%s: picketd exited with code %d; restarting it", k.host.Name, code)
				again = time.After(restartAfter)
			}
		case <-again:
			again = nil
			if err := k.start(ctx); err != nil {
				log.Printf("%s: %v", k.host.Name, err)
			}
			ended = k.host.Ended()
		case o := <-k.actions:
			ended, again = k.handleAction(ctx, o, ended, again)
		}
	}
}

// start starts the host. Each run of the agent creates a new socket.
func (k *hostSupervisor) start(ctx context.Context) error {
	if err := k.host.Start(ctx); err != nil {
		return err
	}
	return shareHost(k.host)
}

func (k *hostSupervisor) handleAction(ctx context.Context, o hostAction, ended <-chan struct{}, again <-chan time.Time) (<-chan struct{}, <-chan time.Time) {
	switch o.verb {
	case "cut":
		o.done <- k.lab.Isolate(k.host)
	case "kill":
		o.done <- k.host.Kill()
	case "crash":
		ended, again = nil, nil
		o.done <- k.host.Crash()
	case "boot":
		again = nil
		o.done <- k.start(ctx)
		ended = k.host.Ended()
	default:
		o.done <- fmt.Errorf("unknown command %q: use cut, kill, crash or boot", o.verb)
	}
	return ended, again
}

// ServeHTTP executes an action, and responds when it is complete.
func (k *hostSupervisor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	done := make(chan error, 1)
	select {
	case k.actions <- hostAction{r.PathValue("verb"), done}:
	case <-r.Context().Done():
		return
	}
	messages := map[string]string{
		"cut":   "%s is disconnected. To connect it, run: bin/lab heal",
		"kill":  "Killed the agent of %s. Its containers keep running, and the agent restarts in a few seconds.",
		"crash": "%s is powered off. To start it, run: bin/lab boot %[1]s",
		"boot":  "%s is ready.",
	}
	respond(w, <-done, fmt.Sprintf(messages[r.PathValue("verb")], k.host.Name))
}

// respond sends the error of an action, or else its message.
func respond(w http.ResponseWriter, err error, message string) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = fmt.Fprintln(w, message) // the client may be gone
}
