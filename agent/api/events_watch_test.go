package api

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// broken is a fleet whose other host answers a watch with a few lines, and then the connection breaks.
type broken struct {
	Fleet
	answers []string // "" is 410
	asked   []string // the versions that were asked from
}

func (b *broken) Transport(string) (http.RoundTripper, error) { return b, nil }

func (b *broken) RoundTrip(r *http.Request) (*http.Response, error) {
	b.asked = append(b.asked, r.URL.Query().Get("resourceVersion"))
	if len(b.answers) == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	answer := b.answers[0]
	b.answers = b.answers[1:]
	code := http.StatusOK
	if answer == "" {
		code = http.StatusGone
	}
	return &http.Response{StatusCode: code, Body: io.NopCloser(strings.NewReader(answer))}, nil
}

// told is a line of a host's watch.
func told(kind, name, version string) string {
	return `{"type":"` + kind + `","object":{"kind":"Event","apiVersion":"v1","metadata":{"namespace":"default","name":"` + name + `","resourceVersion":"` + version + `"}}}` + "\n"
}

// When the way to a host breaks, its events are followed from where that was; from the beginning only when it had not come to its end, or
// when the host has forgotten what followed.
func TestFollowAHostAgain(t *testing.T) {
	for _, tt := range []struct {
		name, query string
		want        []string
	}{
		{"everything", "", []string{"old", "old", "older", "a", "b", "c"}},
		{"from now on", "&sendInitialEvents=false&resourceVersionMatch=NotOlderThan", []string{"a", "b", "c"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				cache := NewCache(counter(1))
				cache.Set(corev1.Resource("nodes"), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02"}})
				f := &broken{answers: []string{
					told("ADDED", "old", "7"),
					told("ADDED", "old", "7") + told("ADDED", "older", "5") + told("BOOKMARK", "", "8") + told("ADDED", "a", "9"),
					told("ADDED", "b", "10") + told("BOOKMARK", "", "12"),
					"",
					told("ADDED", "c", "1") + told("BOOKMARK", "", "2"),
				}}
				s, err := New(Options{Cache: cache, Backend: noBackend{}, NodeName: "host-01", Fleet: f})
				if err != nil {
					t.Fatal(err)
				}
				r := httptest.NewRequestWithContext(context.WithValue(t.Context(), socketPeerKey{}, socketPeer{}), "GET", "/api/v1/events?watch=true&timeoutSeconds=60"+tt.query, nil)
				w := httptest.NewRecorder()
				s.serveHTTP(w, r)
				synctest.Wait()
				var got []string
				for line := range strings.Lines(w.Body.String()) {
					_, rest, _ := strings.Cut(line, `"name":"`)
					name, _, _ := strings.Cut(rest, `"`)
					got = append(got, name)
				}
				if !slices.Equal(got, tt.want) {
					t.Errorf("%q: %s", got, w.Body)
				}
				if want := []string{"", "", "9", "12", "", "2"}; !slices.Equal(f.asked, want) {
					t.Errorf("asked from %q, want %q", f.asked, want)
				}
			})
		})
	}
}
