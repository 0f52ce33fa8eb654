package containerd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	apievents "github.com/containerd/containerd/api/events"
	"github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/typeurl/v2"
)

// testEventInterval is the time between two test events in waitUntilSubscribed.
const testEventInterval = 50 * time.Millisecond

// topicListening is the topic of a test event that the agent publishes for itself: when it arrives, the subscription is in place.
const topicListening = "/picket/listening"

// errUnresponsive means that containerd accepts calls but does not answer them.
var errUnresponsive = errors.New("containerd does not answer")

// Events is a subscription to containerd's events.
type Events struct {
	client         *Client
	healthInterval time.Duration
	early          []*events.Envelope // events that arrived before the subscription was confirmed
	envelopes      <-chan *events.Envelope
	errs           <-chan error
}

// SubscribeEvents subscribes to the events with these topics until ctx ends. It returns when the subscription is in place: an exit between the
// caller's list and the subscription would be lost for ever. pulse is the interval at which containerd must answer.
func (c *Client) SubscribeEvents(ctx context.Context, pulse time.Duration, topics ...string) (*Events, error) {
	var filters []string
	for _, topic := range append(topics, topicListening) {
		filters = append(filters, `namespace==`+strconv.Quote(c.Config.Namespace)+`,topic=="`+topic+`"`)
	}
	e := &Events{client: c, healthInterval: pulse}
	e.envelopes, e.errs = c.EventService().Subscribe(ctx, filters...)
	return e, e.waitUntilSubscribed(ctx)
}

// waitUntilSubscribed waits until the subscription is in place, and keeps the events that arrive meanwhile.
func (e *Events) waitUntilSubscribed(ctx context.Context) error {
	token := strconv.FormatInt(time.Now().UnixNano(), 36)
	timeout := time.NewTimer(e.healthInterval)
	defer timeout.Stop()
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		select {
		case <-again.C:
			if err := e.client.EventService().Publish(e.client.Context(ctx), topicListening, &apievents.NamespaceUpdate{Name: token}); err != nil {
				return fmt.Errorf("cannot publish to containerd: %w", err)
			}
			again.Reset(testEventInterval)
		case envelope := <-e.envelopes:
			if envelope.Topic != topicListening {
				e.early = append(e.early, envelope)
				continue
			}
			if event, err := typeurl.UnmarshalAny(envelope.Event); err == nil && event.(*apievents.NamespaceUpdate).Name == token {
				return nil
			}
		case err := <-e.errs:
			return fmt.Errorf("cannot subscribe to containerd's events: %w", err)
		case <-timeout.C:
			return errUnresponsive
		}
	}
}

// Run calls handle with each event until the stream breaks or containerd stops answering.
func (e *Events) Run(ctx context.Context, handle func(*events.Envelope)) error {
	for _, envelope := range e.early {
		handle(envelope)
	}
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := make(chan error, 1)
	checks.Go(func() { silent <- e.checkHealth(ctx) })
	for {
		select {
		case envelope := <-e.envelopes:
			handle(envelope)
		case err := <-e.errs:
			return fmt.Errorf("containerd's event stream was interrupted: %w", err)
		case err := <-silent:
			return err
		}
	}
}

// checkHealth pings containerd every healthInterval, and returns when it does not respond or ctx is done. All pings use one goroutine: the
// stack of a new goroutine would have to grow, for which Go reads megabytes of the program's tables.
func (e *Events) checkHealth(ctx context.Context) error {
	ticker := time.NewTicker(e.healthInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		call, cancel := context.WithTimeout(ctx, e.healthInterval)
		_, err := e.client.Version(call)
		cancel()
		if err != nil {
			return fmt.Errorf("%w: %w", errUnresponsive, err)
		}
	}
}
