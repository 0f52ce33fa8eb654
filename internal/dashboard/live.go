package dashboard

import (
	"context"
	"encoding/json"
	"sync"
	"time"
)

const (
	// idleTimeout is how long the fleet is still watched after the last browser has gone: a page that is loaded anew appears at once.
	idleTimeout = 30 * time.Second
	// maxQueuedMessages is how many messages a browser may be behind. One that is slower has to begin anew.
	maxQueuedMessages = 64
)

// broadcaster has the browsers that look at the fleet, and the picture that they have. The fleet is watched only while there is one.
type broadcaster struct {
	api API

	mu            sync.Mutex
	subscribers   map[chan []byte]bool
	current       *snapshot          // nil until the fleet is known
	cancelWatcher context.CancelFunc // ends the watcher; nil while there is none
	idle          *time.Timer        // runs while nobody looks
	closed        bool
}

// subscribe returns the messages for one browser, and a function to call at the end. The first message has the whole picture. The channel is
// closed when the browser is too slow.
func (l *broadcaster) subscribe() (<-chan []byte, func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		over := make(chan []byte)
		close(over)
		return over, func() {}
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
		if l.idle == idle { // nobody has come meanwhile
			l.stopWatcher()
		}
	})
	l.idle = idle
}

// stopWatcher ends the watcher. The caller holds mu.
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

// message is what a browser gets: the whole picture, or the parts that have changed.
type message struct {
	Whole *snapshot       `json:"whole,omitempty"`
	Nodes string          `json:"nodes,omitempty"`
	Sets  []*daemonSetRow `json:"sets,omitempty"`
	Sum   *summary        `json:"sum,omitempty"`
	// Trouble says why the picture may be old; "" when that is over.
	Trouble *string `json:"trouble,omitempty"`
}

func encode(m message) []byte {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // all of it can be encoded
	}
	return text
}

// publish sends what is new in the picture, and reports whether anything is.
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
