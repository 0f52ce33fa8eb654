package dashboard

import (
	"context"
	"encoding/json"
	"sync"
	"time"
)

const (
	// idleTimeout is how long the watcher keeps running after the last browser has disconnected, so that a page reload is fast.
	idleTimeout = 30 * time.Second
	// maxQueuedMessages limits the messages queued for one browser. A slower browser is disconnected, and reconnects.
	maxQueuedMessages = 64
)

// broadcaster sends snapshots to the connected browsers. It runs a watcher only while there are subscribers.
type broadcaster struct {
	api API

	mu            sync.Mutex
	subscribers   map[chan []byte]bool
	current       *snapshot          // the last published snapshot; nil before the first
	cancelWatcher context.CancelFunc // nil while no watcher runs
	idle          *time.Timer        // runs while there are no subscribers
	closed        bool
}

// subscribe returns the messages for one browser, and a function that unsubscribes. The first message has the full snapshot. The channel is
// closed if the browser is too slow.
func (l *broadcaster) subscribe() (<-chan []byte, func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		closed := make(chan []byte)
		close(closed)
		return closed, func() {}
	}
	if l.idle != nil {
		l.idle.Stop()
		l.idle = nil
	}
	if l.cancelWatcher == nil {
		var ctx context.Context
		ctx, l.cancelWatcher = context.WithCancel(context.Background())
		l.subscribers = map[chan []byte]bool{}
		go newWatcher(l.api, func(p *snapshot) bool { return l.publish(ctx, p) }).run(ctx)
	}
	messages := make(chan []byte, maxQueuedMessages)
	l.subscribers[messages] = true
	if l.current != nil {
		messages <- encode(message{Whole: l.current})
	}
	return messages, func() { l.unsubscribe(messages) }
}

func (l *broadcaster) unsubscribe(messages chan []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.subscribers, messages)
	if len(l.subscribers) > 0 || l.idle != nil {
		return
	}
	var idle *time.Timer
	idle = time.AfterFunc(idleTimeout, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.idle == idle { // no browser has subscribed in the meantime
			l.stopWatcher()
		}
	})
	l.idle = idle
}

// stopWatcher must be called with mu held.
func (l *broadcaster) stopWatcher() {
	if l.cancelWatcher != nil {
		l.cancelWatcher()
	}
	l.cancelWatcher, l.idle, l.current = nil, nil, nil
}

func (l *broadcaster) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.stopWatcher()
}

// message is an event for browsers: a full snapshot, or the parts that have changed.
type message struct {
	Whole *snapshot       `json:"whole,omitempty"`
	Nodes string          `json:"nodes,omitempty"`
	Sets  []*daemonSetRow `json:"sets,omitempty"`
	Sum   *summary        `json:"sum,omitempty"`
	// Trouble is the reason why the snapshot may be stale; "" clears it.
	Trouble *string `json:"trouble,omitempty"`
}

func encode(m message) []byte {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // all fields can be encoded
	}
	return text
}

// publish sends the differences from the last snapshot, and reports whether there were any.
func (l *broadcaster) publish(ctx context.Context, p *snapshot) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil {
		return false // another watcher may run already
	}
	m, isNew := p.diff(l.current)
	l.current = p
	if !isNew {
		return false
	}
	text := encode(m)
	for messages := range l.subscribers {
		select {
		case messages <- text:
		default:
			delete(l.subscribers, messages)
			close(messages)
		}
	}
	return true
}
