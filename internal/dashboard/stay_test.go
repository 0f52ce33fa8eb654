//go:build realhost

package dashboard_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/rest"
)

// This file has the helpers for tests that stay on a page.

// stayTime spans three rounds of each timer of a page.
const stayTime = 15 * time.Second

// hasTextIn returns the condition that the element of a selector contains a text.
func hasTextIn(selector, text string) string {
	return "document.querySelector(" + quote(selector) + ")?.innerText.includes(" + quote(text) + ")"
}

// keeps waits for a condition, and then checks it after every change of the page, until the next stay ends.
func (b *browser) keeps(condition string) {
	b.t.Helper()
	b.until(condition)
	b.script(`{
		window.kept ??= { observers: [], broken: new Map() };
		const observer = new MutationObserver(() => {
			if (!(` + condition + `)) kept.broken.set(` + quote(condition) + `, document.body.innerText);
		});
		observer.observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true });
		kept.observers.push(observer);
	}`)
}

// stay leaves the page open, and reports the conditions of keeps that were false at any moment.
func (b *browser) stay() {
	b.t.Helper()
	time.Sleep(stayTime)

	b.script(`kept.observers.splice(0).forEach((observer) => observer.disconnect())`)
	broken := b.script(`[...kept.broken].map(([condition, page]) => condition + "\n" + page).join("\n")`)
	if broken != "" {
		b.t.Fatalf("did not stay true: %s", broken)
	}
}

// runTogether runs subtests at the same time. They mostly wait, so the limit of t.Parallel would waste minutes.
func runTogether(t *testing.T, tests map[string]func(*testing.T)) {
	var running sync.WaitGroup
	for name, test := range tests {
		running.Go(func() { t.Run(name, test) })
	}
	running.Wait()
}

// cable connects a dashboard to its API.
type cable struct {
	next http.RoundTripper

	mu sync.Mutex
	// connection ends when the cable is cut.
	connection context.Context
	disconnect context.CancelFunc
}

// plugIn routes the requests of a configuration through a new cable.
func plugIn(config *rest.Config) *cable {
	c := &cable{}
	c.mend()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		c.next = next
		return c
	})
	return c
}

func (c *cable) mend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.connection, c.disconnect = context.WithCancel(context.Background())
}

// cut ends all open requests, and fails further requests.
func (c *cable) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnect()
}

func (c *cable) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	connection := c.connection
	c.mu.Unlock()
	if connection.Err() != nil {
		return nil, errors.New("the cable is cut")
	}

	ctx, cancel := context.WithCancel(r.Context())
	context.AfterFunc(connection, cancel)
	return c.next.RoundTrip(r.WithContext(ctx))
}
