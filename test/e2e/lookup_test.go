//go:build realhost

package e2e

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// A tag moves while the registry is slow, limits requests and is down. No command reports success for the old image.
func TestRealLookupsFail(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 2, 0, lab.Options{})
	one, two := f.Hosts[0], f.Hosts[1]
	runs := func(digest string) bool {
		ids, ready := f.imageIDs()
		return ready == 2 && slices.Equal(ids, []string{"docker.io/library/moving@" + digest})
	}
	completes := func(digest string) {
		t.Helper()
		f.Run(one, "", "rollout", "status", "ds/web", "--timeout=55s")
		if !runs(digest) {
			t.Fatalf("rollout status exits 0 before %s runs:\n%s", digest, f.Run(one, "", "why", "ds/web"))
		}
	}
	reports := func(texts ...string) {
		t.Helper()
		out := ""
		f.Until("picket status reports "+strings.Join(texts, " and "), func() bool {
			var err error
			out, err = f.Try(two, "", "status")
			return err != nil && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
		})
		t.Log(out, f.Run(two, "", "why", "ds/web"))
		if out, err := f.Try(two, "", "rollout", "status", "ds/web", "--timeout=1s"); err == nil {
			t.Errorf("rollout status exits 0: %s", out)
		}
	}
	first := f.pushVersion("moving:latest", "1")
	f.Run(one, strings.NewReplacer("busybox", "moving:latest", "IfNotPresent", "Always").Replace(fleetWeb), "apply", "-f", "-")
	completes(first)

	second := f.pushVersion("moving:latest", "2")
	f.Registry.Delay(2500 * time.Millisecond)
	f.Run(one, "", "set", "env", "ds/web", "STEP=slow")
	f.Until("the tag is looked up", func() bool { return strings.Contains(f.Run(one, "", "why", "ds/web"), "Image moving:latest: "+second) })
	f.Registry.Heal()
	completes(second)
	f.Registry.Delay(2500 * time.Millisecond)
	if out := f.Run(one, "", "image", "pull", "moving:latest"); strings.Count(out, "already has the image") != 2 {
		t.Errorf("image pull from a slow registry: %s", out)
	}
	f.Registry.Heal()

	third, before := f.pushVersion("moving:latest", "3"), f.pods(one)
	f.Registry.Fail(http.StatusTooManyRequests)
	f.Run(one, "", "set", "env", "ds/web", "STEP=limited")
	reports("the registry rejected the lookup of moving:latest", "429 Too Many Requests", "blocked: 0 of 2 pods")
	if now := f.pods(one); !slices.Equal(now, before) {
		t.Errorf("%v run, want the old pods %v", now, before)
	}

	f.Registry.Fail(http.StatusServiceUnavailable)
	f.Run(one, "", "set", "env", "ds/web", "STEP=down")
	reports("moving:latest falls back to "+second, "503", "blocked: the pods run a fallback image")
	if !runs(second) {
		t.Error("the fallback does not run")
	}
	f.Registry.Heal()
	completes(third)
}
