package credentials

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/rest"
)

// renewalPatience is how long requests may get a 401. The first is not final, because it makes client-go ask a plugin for a new token.
const renewalPatience = 2 * time.Second

// watchFailed is the event with which client-go reports that it will list and watch again.
const watchFailed = "Failed to watch"

// Refusals distinguishes credentials that are being renewed from those that have stopped working. The zero value is ready. It is safe for
// concurrent use.
type Refusals struct {
	mu    sync.Mutex
	since time.Time // of the first 401 after the last other response; zero if there is none
}

// Configure makes a client report its responses. It also makes the client read a token file for each request, because client-go would send
// a replaced token for up to a minute.
func (f *Refusals) Configure(config *rest.Config) {
	tokenFile := config.BearerTokenFile
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return observingTransport{f, tokenFile, next} })
}

// OnFinal calls end when a watch of client-go has failed for a reason that further attempts will not change. It affects the whole process.
func (f *Refusals) OnFinal(end func(error)) {
	utilruntime.ErrorHandlers = slices.Insert(utilruntime.ErrorHandlers, 0, func(_ context.Context, err error, event string, _ ...any) {
		final := f.finalCause(err)
		if final != nil && event == watchFailed {
			end(final)
		}
	})
}

func (f *Refusals) finalCause(err error) error {
	if failed, ok := errors.AsType[loginError](err); ok {
		return failed
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	lasts := !f.since.IsZero() && time.Since(f.since) > renewalPatience
	refusal, ok := errors.AsType[*apierrors.StatusError](err)
	isFinal := apierrors.IsForbidden(err) || (apierrors.IsUnauthorized(err) && lasts)
	_, mayPass := apierrors.SuggestsClientDelay(err)
	if ok && isFinal && !mayPass {
		return refusal
	}
	return nil
}

func (f *Refusals) observe(code int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case code != http.StatusUnauthorized:
		f.since = time.Time{}
	case f.since.IsZero():
		f.since = time.Now()
	}
}

type observingTransport struct {
	refusals  *Refusals
	tokenFile string
	next      http.RoundTripper
}

func (t observingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(t.withCurrentToken(r))
	if err == nil {
		t.refusals.observe(response.StatusCode)
	}
	return response, err
}

func (t observingTransport) withCurrentToken(r *http.Request) *http.Request {
	if t.tokenFile == "" {
		return r
	}
	text, _ := os.ReadFile(t.tokenFile) // while the file is being replaced, the request keeps the earlier token
	if token := strings.TrimSpace(string(text)); token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}
