package imageshare

import (
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

const limitedServer = "registry.example"

// limitedRegistry answers with Retry-After until a time.
type limitedRegistry struct {
	until              time.Time
	refused, delivered atomic.Int32
}

// pull makes one attempt to fetch a layer, as package runtime does.
func (r *limitedRegistry) pull(h *testHost) error {
	x := h.Begin(h.ctx, "docker.io/library/app", "sha256:manifest")
	defer x.Close()
	limits := x.(runtime.ImageRateLimitSharer)
	for {
		host, err := x.Source(h.ctx, "sha256:layer", 1<<20)
		switch {
		case err != nil:
			return err
		case host != "":
		case time.Now().Before(limits.RateLimitedUntil(limitedServer)):
			err = errors.New("429")
		case time.Now().Before(r.until):
			r.refused.Add(1)
			limits.ShareRateLimit(runtime.ImageRateLimit{Server: limitedServer, Until: r.until})
			err = errors.New("429")
		default:
			r.delivered.Add(1)
			time.Sleep(5 * time.Second)
		}
		if x.Done("sha256:layer", host, err); err == nil {
			return nil
		}
	}
}

// One host receives Retry-After, and no other host asks during that time. Afterwards few hosts download the layer.
func TestFleetObeysRetryAfter(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 50)
		defer f.close()
		r := &limitedRegistry{until: time.Now().Add(2 * time.Minute)}
		var all sync.WaitGroup
		for i, h := range f.hosts {
			all.Go(func() {
				time.Sleep(time.Duration(i) * 200 * time.Millisecond)
				for attempt := 0; r.pull(h) != nil; attempt++ {
					if attempt == 20 {
						t.Errorf("%s did not get the layer", h.name)
						return
					}
					time.Sleep(10 * time.Second)
				}
			})
		}
		all.Wait()
		if refused, delivered := r.refused.Load(), r.delivered.Load(); refused != 1 || delivered > 3 {
			t.Errorf("the registry refused %d requests and sent the layer %d times, want 1 and at most 3", refused, delivered)
		}
	})
}

// One host alone cannot keep the others from a registry for longer than the longest limit.
func TestRateLimitOfOneHostIsBounded(t *testing.T) {
	limits, start := reportedLimits{}, time.Now()
	long := []rateLimit{{limitedServer, 1 << 62}}
	limits.addReport("a", long, start)
	limits.addReport("a", long, start.Add(runtime.MaxImageRateLimit/2))
	if got := limits.remaining(start.Add(runtime.MaxImageRateLimit - time.Second)); len(got) != 1 || got[0].Milliseconds != 1000 {
		t.Errorf("a second before the bound: %v", got)
	}
	end := start.Add(runtime.MaxImageRateLimit)
	limits.addReport("a", long, end)
	if got := limits.remaining(end); len(got) != 0 {
		t.Errorf("after the bound: %v", got)
	}
	limits.addReport("b", long, end)
	if got := limits.remaining(end); len(got) != 1 {
		t.Errorf("after another host confirmed it: %v", got)
	}
}

func TestRateLimitFormat(t *testing.T) {
	limits := []rateLimit{{limitedServer, 1500}}
	got, err := json.Marshal([]any{report{Limits: limits}, trackerResponse{Limits: limits}})
	const field = `"limits":[{"server":"registry.example","ms":1500}]`
	if want := `[{"image":"","session":0,"number":0,` + field + `},{` + field + `}]`; err != nil || string(got) != want {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}
