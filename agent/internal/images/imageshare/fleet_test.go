package imageshare

import (
	"errors"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

// 500 hosts cost the registry as much as one, and the time grows with the logarithm of their number.
func TestFiveHundredHosts(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	one := time.Duration(float64(imageSize) / registrySpeed * float64(time.Second))
	for _, n := range longtest.Size([]int{5, 50}, []int{5, 50, 500}) {
		simtest.Run(t, func(t *testing.T) {
			f := newTestFleet(t, n)
			defer f.close()
			took := f.pullAll()
			pulls := float64(f.fromRegistry.Load()) / imageSize
			t.Logf("%3d hosts have the image after %s, one host alone after %s; %.2f pulls have left the registry", n, took.Round(time.Millisecond), one, pulls)
			if pulls > 1.01 {
				t.Errorf("%.2f pulls have left the registry", pulls)
			}
			layer := time.Duration(33 << 20 * float64(time.Second) / hostSpeed * maxUploadsPerImage)
			if limit := one + time.Duration(3+2*math.Log2(float64(n)))*layer; took > limit {
				t.Errorf("%d hosts have the image after %s, not within %s", n, took, limit)
			}
		})
	}
}

// begin has all hosts pull the image, and returns a function that waits for them.
func (f *testFleet) begin() (end func() time.Duration) {
	took := make(chan time.Duration, 1)
	go func() { took <- f.pullAll() }()
	return func() time.Duration { return <-took }
}

// tracker is the host that the others ask.
func (f *testFleet) tracker() *testHost {
	var names []string
	for _, h := range f.hosts {
		names = append(names, h.name)
	}
	return f.host(rendezvousOrder(image[0].Digest, names)[0])
}

// fetching returns a host other than the tracker that fetches a layer from the registry, as soon as there is one.
func (f *testFleet) fetching() *testHost {
	for range 100 {
		if h := f.fetchingNow(); h != nil {
			return h
		}
		time.Sleep(100 * time.Millisecond)
	}
	f.t.Fatal("nobody asks the registry")
	return nil
}

func (f *testFleet) fetchingNow() *testHost {
	t := f.tracker()
	t.tracker.mu.Lock()
	defer t.tracker.mu.Unlock()
	for digest, c := range t.tracker.images[image[0].Digest].blobs {
		for h := range c.registryPulls {
			if h.name != t.name && digest != image[0].Digest {
				return f.host(h.name)
			}
		}
	}
	return nil
}

// complete fails the test unless all hosts that are up have the image, and the registry was asked for little more than three images.
func (f *testFleet) complete() {
	f.t.Helper()
	for _, h := range f.hosts {
		for _, b := range h.parts() {
			if _, has := h.have.Load(b.Digest); !has && !h.ended() {
				f.t.Errorf("%s has no %s", h.name, b.Digest)
			}
		}
	}
	if pulls := float64(f.fromRegistry.Load()) / imageSize; pulls > 3 {
		f.t.Errorf("%.1f pulls have left the registry", pulls)
	}
}

// othersFetch keeps the tracker from the registry, which it would else often ask for all layers: it hears first what is missing.
func othersFetch(f *testFleet) { f.tracker().offline = true }

func TestFailures(t *testing.T) {
	for name, c := range map[string]struct {
		before func(f *testFleet)
		after  time.Duration
		happen func(f *testFleet)
		within time.Duration
	}{
		"the tracker goes":                       {nil, 7 * time.Second, func(f *testFleet) { f.tracker().die() }, 40 * time.Second},
		"a host that asks the registry goes":     {othersFetch, 12 * time.Second, func(f *testFleet) { f.fetching().die() }, 40 * time.Second},
		"the tracker loses power":                {nil, 7 * time.Second, func(f *testFleet) { f.tracker().cutPower() }, 45 * time.Second},
		"a downloading host loses power":         {othersFetch, 12 * time.Second, func(f *testFleet) { f.fetching().cutPower() }, 45 * time.Second},
		"a host that asks the registry gives up": {othersFetch, 12 * time.Second, func(f *testFleet) { close(f.fetching().stop) }, 40 * time.Second},
		"the registry goes when all has left it": {nil, 20 * time.Second, func(f *testFleet) { f.registryGone.Store(true) }, 30 * time.Second},
		"the tracker does not answer":            {func(f *testFleet) { f.tracker().silent = true }, 0, func(*testFleet) {}, 35 * time.Second},
		"only one host reaches the registry": {func(f *testFleet) {
			for _, h := range f.hosts[1:] {
				h.offline = true
			}
		}, 0, func(*testFleet) {}, 30 * time.Second},
		"some say that they have what they have not": {func(f *testFleet) {
			for _, h := range f.hosts[:5] {
				h.lies = true
			}
		}, time.Minute, func(f *testFleet) {
			for _, h := range f.hosts[:5] {
				h.die()
			}
		}, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				f := newTestFleet(t, 50)
				defer f.close()
				if c.before != nil {
					c.before(f)
				}
				end := f.begin()
				time.Sleep(c.after)
				c.happen(f)
				took := end()
				t.Logf("all have the image after %s; %.2f pulls have left the registry", took, float64(f.fromRegistry.Load())/imageSize)
				if took > c.within {
					t.Errorf("it took %s", took)
				}
				f.complete()
			})
		})
	}
}

// When nobody reaches the registry, every host hears that soon, and why.
func TestNobodyReachesTheRegistry(t *testing.T) {
	t.Run("it refuses", func(t *testing.T) { testNobodyReachesTheRegistry(t, 100, 0, 5*time.Second) })
	t.Run("it is silent", func(t *testing.T) { testNobodyReachesTheRegistry(t, 500, time.Minute, 130*time.Second) })
}

func testNobodyReachesTheRegistry(t *testing.T, hosts int, silence, within time.Duration) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, hosts)
		defer f.close()
		f.registryGone.Store(true)
		f.silence = silence
		began := time.Now()
		errs := make([]error, len(f.hosts))
		var all sync.WaitGroup
		for i, h := range f.hosts {
			all.Go(func() { errs[i] = f.pull(h) })
		}
		all.Wait()
		for i, err := range errs {
			if !errors.Is(err, runtime.ErrNotFound) || !strings.HasSuffix(err.Error(), ": "+errGone.Error()) {
				t.Fatalf("%s: %v", f.hosts[i].name, err)
			}
		}
		if took := time.Since(began); took > within {
			t.Errorf("it took %s", took)
		}
	})
}

// An image that was imported on one host reaches the others without a registry: they name that host.
func TestImportedOnOneHost(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 20)
		defer f.close()
		f.registryGone.Store(true)
		one := f.hosts[0]
		for _, b := range image {
			one.have.Store(b.Digest, true)
		}
		f.running = []string{one.name}
		began, errs := time.Now(), make(chan error)
		for _, h := range f.hosts[1:] {
			go func() { errs <- f.pull(h) }()
		}
		for range f.hosts[1:] {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("it took %s", took)
		}
		f.complete()
	})
}

// Hosts of two architectures that join a fleet get the image from those of their own, and the registry is not asked.
func TestTwoArchitectures(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 60)
		defer f.close()
		for i, h := range f.hosts {
			if h.foreign = i%2 == 1; i >= 16 {
				continue
			}
			f.running = append(f.running, h.name)
			for _, b := range h.parts() {
				h.have.Store(b.Digest, true)
			}
		}
		errs := make(chan error)
		for _, h := range f.hosts[16:] {
			go func() { errs <- f.pull(h) }()
		}
		for range f.hosts[16:] {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if n := f.fromRegistry.Load(); n > 0 {
			t.Errorf("%.2f pulls have left the registry", float64(n)/imageSize)
		}
		f.complete()
	})
}

// An image that no pod uses yet comes from the registry: others would refuse it.
func TestPullAhead(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		f := newTestFleet(t, 2)
		defer f.close()
		if x := f.hosts[0].Begin(t.Context(), "docker.io/library/next", "sha256:next"); x != nil {
			t.Error("other hosts are asked")
			x.Close()
		}
	})
}
