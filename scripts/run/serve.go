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

	"github.com/picketd/picket/scripts/lab"
)

// restartAfter is the RestartSec of systemd/picketd.service.
const restartAfter = 2 * time.Second

// exitLeft is its RestartPreventExitStatus.
const exitLeft = 3

// serve is the fleet's supervisor: it runs the hosts until ctx is done, and then removes the lab.
func serve(ctx context.Context, p workspace, n int) (err error) {
	l, err := lab.New(p.dir, n, lab.Options{Binaries: p.binDir(), Log: os.Stderr})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	if err := l.Start(ctx); err != nil {
		return err
	}
	if err := l.Meet(ctx); err != nil {
		return err
	}
	listener, err := net.Listen("unix", p.controlSocket())
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Handler: mux}
	var wg sync.WaitGroup
	for _, h := range l.Hosts {
		k := &hostSupervisor{host: h, actions: make(chan hostAction)}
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
	host    *lab.Host
	actions chan hostAction
}

// hostAction is a user's request to kill, crash or boot a host.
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
			if err := k.host.Start(ctx); err != nil {
				log.Printf("%s: %v", k.host.Name, err)
			}
			ended = k.host.Ended()
		case o := <-k.actions:
			ended, again = k.handleAction(ctx, o, ended, again)
		}
	}
}

func (k *hostSupervisor) handleAction(ctx context.Context, o hostAction, ended <-chan struct{}, again <-chan time.Time) (<-chan struct{}, <-chan time.Time) {
	switch o.verb {
	case "kill":
		o.done <- k.host.Kill()
	case "crash":
		ended, again = nil, nil
		o.done <- k.host.Crash()
	case "boot":
		again = nil
		o.done <- k.host.Start(ctx)
		ended = k.host.Ended()
	default:
		o.done <- fmt.Errorf("unknown command %q: use kill, crash or boot", o.verb)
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
	if err := <-done; err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	messages := map[string]string{
		"kill":  "Killed the agent of %s. Its containers keep running, and the agent restarts in a few seconds.\n",
		"crash": "%s is powered off. To start it, run: go run ./scripts/run boot %[1]s\n",
		"boot":  "%s is ready.\n",
	}
	_, _ = fmt.Fprintf(w, messages[r.PathValue("verb")], k.host.Name) // the client may be gone
}
