package imageshare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

// to sends all requests to one server.
type to struct{ *url.URL }

func (t to) RoundTrip(r *http.Request) (*http.Response, error) {
	r.URL.Scheme, r.URL.Host = t.Scheme, t.Host
	return http.DefaultTransport.RoundTrip(r)
}

// A host reads a blob from where it stopped, and gets nothing that it may not have.
func TestBlobs(t *testing.T) {
	const content = "0123456789"
	var at *url.URL
	x := New(Config{
		Node: "host-01", Log: slog.New(slog.DiscardHandler), UploadSpeed: 1 << 30,
		Transport: func(string) (http.RoundTripper, error) { return to{at}, nil },
		Caller:    func(*http.Request) (string, error) { return "host-02", nil },
		May:       func(_ string, repositories []string) bool { return repositories[0] != "private" },
		Blob: func(_ context.Context, digest string) (*runtime.ImageBlob, error) {
			if digest == "sha256:gone" {
				return nil, runtime.ErrNotFound
			}
			return &runtime.ImageBlob{
				ReaderAt: strings.NewReader(content), Closer: io.NopCloser(nil), Size: int64(len(content)), Repositories: []string{strings.TrimPrefix(digest, "sha256:")},
			}, nil
		},
	})
	mux := http.NewServeMux()
	x.Handle(mux)
	server := httptest.NewServer(mux)
	at, _ = url.Parse(server.URL)
	other := &transfer{x: x}
	for _, offset := range []int64{0, 4, 9} {
		body, size, err := other.Open(t.Context(), "host-01", "sha256:app", offset)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(body)
		if err != nil || string(got) != content[offset:] || size != int64(len(content)) {
			t.Errorf("from %d: %q of %d bytes, %v", offset, got, size, err)
		}
		if err := body.Close(); err != nil {
			t.Error(err)
		}
	}
	for digest, want := range map[string]string{"sha256:private": "403 Forbidden: no pod on host-02 uses", "sha256:gone": "404 Not Found"} {
		if _, _, err := other.Open(t.Context(), "host-01", digest, 0); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", digest, err)
		}
	}
	for _, body := range []string{"{", `{"number": 1}`, `{"image": "a", "want": [{"digest": "b", "size": -1}]}`, `{"image": "a", "have": [` + strings.Repeat(`"b",`, maxEntries) + `"c"]}`} {
		res, err := http.Post(server.URL+PathReport, "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != http.StatusBadRequest {
			t.Errorf("%.40s: %s", body, res.Status)
		}
	}
	server.Close() // waits for the handlers
	if x.Served() != 10+6+1 || x.uploads.Load() != 0 {
		t.Errorf("%d bytes are counted, %d uploads last", x.Served(), x.uploads.Load())
	}
}

// A host that sends as much as it can says so at once, and nobody takes that for a failure.
func TestBusy(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 2)
		defer f.close()
		x := f.hosts[0].Exchange
		x.limiter.SetLimit(1 << 20)
		x.config.Blob = func(context.Context, string) (*runtime.ImageBlob, error) {
			return &runtime.ImageBlob{ReaderAt: strings.NewReader("content"), Closer: io.NopCloser(nil), Size: 7, Repositories: []string{"docker.io/library/app"}}, nil
		}
		to := &transfer{x: f.hosts[1].Exchange}
		var open []io.Closer
		for range maxUploads {
			body, _, err := to.Open(t.Context(), "host-000", "layer", 0)
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, body) // nobody reads it
		}
		synctest.Wait()
		_, _, err := to.Open(t.Context(), "host-000", "layer", 0)
		if !errors.Is(err, errBusy) {
			t.Errorf("one too many: %v", err)
		}
		if to.Done("layer", "host-000", fmt.Errorf("failed to copy: %w", err)); len(to.report.Failed) != 0 {
			t.Errorf("it counts as a failure: %+v", to.report.Failed)
		}
		for _, body := range open {
			_ = body.Close()
		}
		synctest.Wait()
		body, _, err := to.Open(t.Context(), "host-000", "layer", 0)
		if err != nil {
			t.Fatal(err)
		}
		_ = body.Close()
	})
}

// A host whose source is busy is sent to another one at once.
func TestBusySource(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 3)
		defer f.close()
		begin := func(h *testHost) runtime.ImageExchange {
			return h.Begin(t.Context(), "docker.io/library/app", image[0].Digest)
		}
		for _, h := range f.hosts[:2] {
			x := begin(h)
			defer x.Close()
			x.Done("layer", "", nil)
		}
		time.Sleep(time.Second)
		x := begin(f.hosts[2])
		defer x.Close()
		first, err := x.Source(t.Context(), "layer", 1)
		if err != nil {
			t.Fatal(err)
		}
		for _, pause := range []time.Duration{0, longPollTimeout + time.Second} { // the next question waits, or another one is sent meanwhile
			time.Sleep(time.Second)
			x.Done("layer", first, errBusy)
			time.Sleep(pause)
			began := time.Now()
			next, err := x.Source(t.Context(), "layer", 1)
			if err != nil || first == "" || next == "" || first == next {
				t.Errorf("%q, then %q, %v", first, next, err)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("it took %s", took)
			}
			first = next
		}
	})
}

// Handle adds the routes for other hosts' agents.
func (x *Exchange) Handle(mux *http.ServeMux) {
	mux.HandleFunc("POST "+PathReport, x.ServeReport)
	mux.HandleFunc("GET "+PathBlob+"{digest}", x.ServeBlob)
}
