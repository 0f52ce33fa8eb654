package runtimetest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// SetFail makes every call that begins with prefix ("create web-0", "image"; "" for all) fail with err. A nil err clears the fault.
func (f *Fake) SetFail(prefix string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		delete(f.fail, prefix)
		return
	}
	f.fail[prefix] = err
}

// SetHang makes calls that begin with prefix block until their context is done.
func (f *Fake) SetHang(prefix string, on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !on {
		delete(f.hang, prefix)
		return
	}
	f.hang[prefix] = true
}

// SetDeaf makes a container (its ID, or "web-0") ignore its stop signal.
func (f *Fake) SetDeaf(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ignoresStop[f.nameOf(name)] = true
}

// SetSilent sets whether the shim of a container (its ID, or "web-0") is unresponsive.
func (f *Fake) SetSilent(name string, on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.silent[f.nameOf(name)] = on
}

// SetExec sets the implementation of Exec. By default every command succeeds without output.
func (f *Fake) SetExec(exec func(id string, e runtime.ExecConfig) (int, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.exec = exec
}

// SetOnStart sets a function that is called whenever a container starts. It must not call the Fake.
func (f *Fake) SetOnStart(onStart func(runtime.ContainerConfig)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onStart = onStart
}

// SetCollection sets the result of CollectImages.
func (f *Fake) SetCollection(c runtime.ImageCollection) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.collection = c
}

// SetNetworkRefused sets the result of NetworkRefused.
func (f *Fake) SetNetworkRefused(text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refused = text
}

// SetLayer sets the result of LayerUsage for a container (its ID, or "web-0").
func (f *Fake) SetLayer(name string, bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.layers[f.nameOf(name)] = bytes
}

// SetSend sets a function that receives all events, in addition to the subscribers.
func (f *Fake) SetSend(send func(runtime.Event)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.send = send
}

// SetDown disconnects or reconnects containerd, and notifies subscribers. While it is down, calls fail with ErrUnavailable.
func (f *Fake) SetDown(down bool) {
	f.mu.Lock()
	changed := f.down != down
	f.down = down
	f.mu.Unlock()
	switch {
	case !changed:
	case down:
		f.Emit(runtime.Event{Kind: runtime.EventDisconnected, At: time.Now()})
	default:
		f.Emit(runtime.Event{Kind: runtime.EventConnected, At: time.Now()})
	}
}

// Emit sends an event as if it came from containerd.
func (f *Fake) Emit(e runtime.Event) {
	f.mu.Lock()
	send := f.send
	for s := range f.subscribers {
		s.enqueue(e)
	}
	f.mu.Unlock()
	send(e)
}

// QuietExit makes a container exit, and returns the event instead of publishing it.
func (f *Fake) QuietExit(id string, code int32) runtime.Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.containers[id]
	c.State, c.ExitCode, c.FinishedAt = runtime.ContainerExited, code, time.Now()
	return runtime.Event{Kind: runtime.EventExit, ContainerID: id, PodUID: c.PodUID, ExitCode: code, At: c.FinishedAt}
}

// LoseLogWriter marks a container's log writer as lost without publishing an event.
func (f *Fake) LoseLogWriter(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.containers[id].LogWriterLost = true
}

// Exit makes a container exit.
func (f *Fake) Exit(id string, code int32) { f.Emit(f.QuietExit(id, code)) }

// Reboot leaves containers without tasks.
func (f *Fake) Reboot() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.containers {
		c.State, c.StartedAt, c.FinishedAt, c.ExitCode = runtime.ContainerUnknown, time.Time{}, time.Time{}, 0
	}
}

// Add adds a container, as if a previous agent had created it.
func (f *Fake) Add(c runtime.ContainerStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.containers[c.ID] = &c
	f.rememberName(c.ID, c.Name, c.Attempt)
}

// Forget removes a container without recording a call.
func (f *Fake) Forget(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.containers, id)
	delete(f.configs, id)
}

// List returns all containers, sorted by ID.
func (f *Fake) List() []runtime.ContainerStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []runtime.ContainerStatus
	for _, c := range f.containers {
		s := *c
		if f.silent[f.nameOf(c.ID)] {
			s.State, s.Pid, s.StartedAt, s.FinishedAt, s.ExitCode = runtime.ContainerSilent, 0, time.Time{}, time.Time{}, 0
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b runtime.ContainerStatus) int { return strings.Compare(a.ID, b.ID) })
	return all
}

// Config returns the configuration with which a container was created.
func (f *Fake) Config(id string) runtime.ContainerConfig {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.configs[id]
}

// Asked returns the requests that EnsureImage has received.
func (f *Fake) Asked() []runtime.ImageRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.images)
}

// ForgetAsked clears the result of Asked.
func (f *Fake) ForgetAsked() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.images = nil
}

// Take returns and clears the recorded calls.
func (f *Fake) Take() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	calls := f.calls
	f.calls, f.at = nil, nil
	return calls
}

// When returns the time of the first call with that text.
func (f *Fake) When(t testing.TB, text string) time.Time {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.Index(f.calls, text)
	if i < 0 {
		t.Fatalf("no call %q in %q", text, f.calls)
	}
	return f.at[i]
}

// subscriber holds the undelivered events of one subscription. Fake.mu protects queue.
type subscriber struct {
	queue []runtime.Event
	wake  chan struct{}
}

func (s *subscriber) enqueue(e runtime.Event) {
	s.queue = append(s.queue, e)
	chans.Signal(s.wake)
}

// Subscribe sends EventConnected first, or when SetDown brings containerd back.
func (f *Fake) Subscribe(ctx context.Context) <-chan runtime.Event {
	s := &subscriber{wake: make(chan struct{}, 1)}
	f.mu.Lock()
	f.subscribers[s] = true
	if !f.down {
		s.enqueue(runtime.Event{Kind: runtime.EventConnected, At: time.Now()})
	}
	f.mu.Unlock()
	events := make(chan runtime.Event)
	go func() {
		defer close(events)
		defer func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			delete(f.subscribers, s)
		}()
		for {
			f.mu.Lock()
			queue := s.queue
			s.queue = nil
			f.mu.Unlock()
			for _, e := range queue {
				select {
				case events <- e:
				case <-ctx.Done():
					return
				}
			}
			select {
			case <-s.wake:
			case <-ctx.Done():
				return
			}
		}
	}()
	return events
}
