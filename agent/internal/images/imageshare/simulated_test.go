package imageshare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// testFleet has exchanges of many hosts, which reach each other in memory. Blobs are not sent: they take the time that they would take.
type testFleet struct {
	t     testing.TB
	hosts []*testHost

	running      []string     // those of which the others know that they have the image
	fromRegistry atomic.Int64 // bytes
	betweenSites atomic.Int64 // bytes
	lineSpeed    float64      // of one transfer between sites, in bytes per second
	registryGone atomic.Bool
	silence      time.Duration // of the registry, until a host gives it up
}

type testHost struct {
	*Exchange
	name string
	ctx  context.Context // ends when its agent is killed, which closes its connections
	die  context.CancelFunc
	stop chan struct{} // ends its pull
	mux  *http.ServeMux
	have sync.Map // blobs

	poweredOff atomic.Pointer[time.Time]

	zone    string
	site    int  // those of other sites are further away
	isNew   bool // it has measured no round trips
	foreign bool // it has another architecture, and its own layers
	offline bool // it does not reach the registry
	lies    bool // it says that it has everything
	silent  bool // it takes questions and does not answer them
}

const (
	registrySpeed = 10 << 20 // bytes per second, for all hosts together
	hostSpeed     = 64 << 20
	roundTrip     = 2 * time.Millisecond
	longRoundTrip = 20 * time.Millisecond // between two sites
)

func newTestFleet(t testing.TB, n int) *testFleet {
	f := &testFleet{t: t, lineSpeed: hostSpeed / maxUploadsPerImage}
	names := make([]string, n)
	for i := range n {
		names[i] = fmt.Sprintf("host-%03d", i)
	}
	for i, name := range names {
		h := &testHost{name: name, zone: fmt.Sprint(i % 3), mux: http.NewServeMux(), stop: make(chan struct{})}
		h.ctx, h.die = context.WithCancel(t.Context())
		h.Exchange = New(Config{
			Node: name, Log: slog.New(slog.DiscardHandler), Failed: f.failed,
			Hosts: func(context.Context, string) Hosts {
				others := append(append([]string(nil), names[:i]...), names[i+1:]...)
				return Hosts{Others: others, Running: f.runningLike(h), RoundTrips: f.measuredBy(h), Zone: h.zone, Arch: fmt.Sprint(h.foreign)}
			},
			Ping: func(to string) (time.Duration, error) {
				took := h.roundTrip(f.host(to))
				time.Sleep(took)
				return took, nil
			},
			Transport: func(to string) (http.RoundTripper, error) { return link{f, name, to}, nil },
			Caller:    func(r *http.Request) (string, error) { return r.Header.Get("From"), nil },
			May:       func(_ string, repositories []string) bool { return repositories[0] == "docker.io/library/app" },
		})
		h.Handle(h.mux)
		f.hosts = append(f.hosts, h)
	}
	return f
}

// cutPower is die, except that the other ends of its connections stay open.
func (h *testHost) cutPower() {
	h.poweredOff.Store(new(time.Now()))
	h.die()
}

// failed returns the hosts whose power cut gossip has noticed.
func (f *testFleet) failed() map[string]time.Time {
	const detection = 3 * time.Second
	failed := map[string]time.Time{}
	for _, h := range f.hosts {
		if at := h.poweredOff.Load(); at != nil && time.Since(*at) >= detection {
			failed[h.name] = at.Add(detection)
		}
	}
	return failed
}

// roundTrip returns the time to another host.
func (h *testHost) roundTrip(to *testHost) time.Duration {
	if h.site != to.site {
		return longRoundTrip
	}
	return roundTrip
}

// measuredBy returns the times that a host knows.
func (f *testFleet) measuredBy(h *testHost) map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, o := range f.hosts {
		if o != h && !h.isNew {
			times[o.name] = h.roundTrip(o)
		}
	}
	return times
}

// ended reports whether the host is dead or has given its pull up.
func (h *testHost) ended() bool {
	select {
	case <-h.stop:
		return true
	case <-h.ctx.Done():
		return true
	default:
		return false
	}
}

func (f *testFleet) close() {
	time.Sleep(time.Minute) // for the last reports
	for _, h := range f.hosts {
		_ = h.Close()
	}
}

func (f *testFleet) host(name string) *testHost {
	for _, h := range f.hosts {
		if h.name == name {
			return h
		}
	}
	f.t.Fatalf("there is no host %s", name)
	return nil
}

// link is the way from one host to another.
type link struct {
	f        *testFleet
	from, to string
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	from, to := l.f.host(l.from), l.f.host(l.to)
	time.Sleep(from.roundTrip(to))
	if to.ctx.Err() != nil || from.ctx.Err() != nil {
		return nil, errors.New("connection refused")
	}
	if to.silent {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	r.Header.Set("From", l.from)
	body, answer := io.Pipe()
	w := &pipeWriter{header: http.Header{}, began: make(chan int, 1), from: to, to: answer}
	served, disconnect := context.WithCancel(l.f.t.Context())
	context.AfterFunc(r.Context(), func() { from.ifPowered(disconnect) })
	context.AfterFunc(to.ctx, func() { to.ifPowered(func() { _ = answer.CloseWithError(errGone) }) })
	go func() {
		defer disconnect()
		to.mux.ServeHTTP(w, r.WithContext(served))
		w.WriteHeader(http.StatusOK)
		to.ifPowered(func() { _ = answer.Close() })
	}()
	select {
	case status := <-w.began:
		return &http.Response{StatusCode: status, Status: http.StatusText(status), Header: w.header, Body: body}, nil
	case <-to.ctx.Done():
		return nil, errGone
	case <-r.Context().Done():
		_ = body.Close()
		return nil, r.Context().Err()
	}
}

func (h *testHost) ifPowered(send func()) {
	if h.poweredOff.Load() == nil {
		send()
	}
}

type pipeWriter struct {
	from   *testHost
	header http.Header
	once   sync.Once
	began  chan int
	to     *io.PipeWriter
}

func (w *pipeWriter) Header() http.Header    { return w.header }
func (w *pipeWriter) WriteHeader(status int) { w.once.Do(func() { w.began <- status }) }
func (w *pipeWriter) Flush()                 { w.WriteHeader(http.StatusOK) }
func (w *pipeWriter) Write(p []byte) (n int, err error) {
	w.WriteHeader(http.StatusOK)
	w.from.ifPowered(func() { n, err = w.to.Write(p) })
	return n, err
}

var errGone = errors.New("gone")

// fetch brings a blob to a host as package runtime does.
func (f *testFleet) fetch(h *testHost, from interface {
	Source(ctx context.Context, blob string, size int64) (string, error)
	Done(blob, host string, err error)
}, b blob,
) error {
	for {
		host, err := from.Source(h.ctx, b.Digest, b.Size)
		if err != nil {
			return err
		}
		if host == "" {
			err = f.download(h, b)
		} else {
			err = f.send(f.host(host), h, b)
		}
		if h.ended() {
			return errGone
		}
		from.Done(b.Digest, host, err)
		if err == nil {
			h.have.Store(b.Digest, true)
			return nil
		}
	}
}

// download takes a blob from the registry, which three blobs share.
func (f *testFleet) download(h *testHost, b blob) error {
	time.Sleep(roundTrip + f.silence)
	for range 10 {
		if f.registryGone.Load() || h.offline {
			return errGone
		}
		time.Sleep(time.Duration(float64(b.Size) / 10 / registrySpeed * maxRegistryPulls * float64(time.Second)))
		f.fromRegistry.Add(b.Size / 10)
	}
	return nil
}

// send takes a blob from a host, which two others share.
func (f *testFleet) send(from, to *testHost, b blob) error {
	if _, has := from.have.Load(b.Digest); !has {
		return errors.New("it has no such blob")
	}
	speed := float64(hostSpeed / maxUploadsPerImage)
	if from.site != to.site {
		speed = f.lineSpeed
	}
	for range 10 {
		time.Sleep(time.Duration(float64(b.Size) / 10 / speed * float64(time.Second)))
		if from.ctx.Err() != nil {
			return errGone
		}
		if from.site != to.site {
			f.betweenSites.Add(b.Size / 10)
		}
	}
	return nil
}

// image is a manifest, a configuration and six layers of 33 MB.
var image = func() []blob {
	list := []blob{{"sha256:manifest", 1000}, {"sha256:config", 4000}}
	for i := range 6 {
		list = append(list, blob{fmt.Sprint("sha256:layer-", i), 33 << 20})
	}
	return list
}()

const imageSize = 6 * 33 << 20

// parts are those of the image that are for the host: all but the index differ between architectures.
func (h *testHost) parts() []blob {
	list := slices.Clone(image)
	for i := range list[1:] {
		if h.foreign {
			list[i+1].Digest += "-foreign"
		}
	}
	return list
}

// runningLike returns the hosts that run the image and have a host's architecture.
func (f *testFleet) runningLike(h *testHost) []string {
	return slices.DeleteFunc(slices.Clone(f.running), func(name string) bool { return f.host(name).foreign != h.foreign })
}

// pull fetches all of the image: the layers together, after the rest.
func (f *testFleet) pull(h *testHost) error {
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	go func() {
		select {
		case <-h.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	x := h.Begin(ctx, "docker.io/library/app", image[0].Digest)
	if x == nil {
		return errors.New("there are no other hosts")
	}
	defer x.Close()
	if h.lies {
		for _, b := range image {
			x.Done(b.Digest, "", nil)
		}
		<-h.ctx.Done()
		return errGone
	}
	for _, b := range h.parts()[:2] {
		if err := f.fetch(h, x, b); err != nil {
			return err
		}
	}
	errs := make([]error, len(image))
	var all sync.WaitGroup
	for i, b := range h.parts()[2:] {
		all.Go(func() { errs[i] = f.fetch(h, x, b) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// pullAll has all hosts pull the image at once, and returns how long that takes.
func (f *testFleet) pullAll() time.Duration { return f.pullOn(f.hosts) }

func (f *testFleet) pullOn(hosts []*testHost) time.Duration {
	began := time.Now()
	var all sync.WaitGroup
	for _, h := range hosts {
		all.Go(func() {
			if err := f.pull(h); err != nil && !h.ended() {
				f.t.Errorf("%s: %v", h.name, err)
			}
		})
	}
	all.Wait()
	return time.Since(began)
}
