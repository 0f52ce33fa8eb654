//go:build realhost

package runtime_test

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/picketd/picket/runtime"
)

// A registry that answers late is waited for, although the host has an older image under the tag.
func TestLookupWaitsForASlowRegistry(t *testing.T) {
	h := newImageHost(t)
	h.push("library/app:1", "1")
	h.mustEnsure("app:1", runtime.PullAlways)
	moved := h.push("library/app:1", "2")
	h.registry.Delay(2500 * time.Millisecond)
	if got, err := h.resolve("app:1", runtime.PullAlways); err != nil || got != (runtime.ResolvedImage{Digest: moved}) {
		t.Errorf("got %+v, %v, want %s", got, err, moved)
	}
}

// A refusal is an error, although the host has an image under the tag. In an outage that image is returned with a warning.
func TestLookupRefusalsAndOutages(t *testing.T) {
	h := newImageHost(t)
	local := h.push("library/app:1", "1")
	h.mustEnsure("app:1", runtime.PullAlways)
	for status, outage := range map[int]bool{
		http.StatusUnauthorized: false, http.StatusForbidden: false, http.StatusNotFound: false, http.StatusTooManyRequests: false,
		http.StatusServiceUnavailable: true,
	} {
		h.registry.Fail(status)
		var failed *runtime.LookupError
		if _, err := h.resolve("absent:1", runtime.PullAlways); !errors.As(err, &failed) || failed.Unreachable != outage {
			t.Errorf("%d without a local copy: got %#v, want Unreachable %t", status, err, outage)
		}
		got, err := h.resolve("app:1", runtime.PullAlways)
		if fellBack := err == nil && got.Digest == local && got.Warning != ""; fellBack != outage || !outage && !errors.As(err, &failed) {
			t.Errorf("%d with a local copy: got %+v, %v", status, got, err)
		}
	}
}

func TestLookupReturnsRetryAfter(t *testing.T) {
	h := newImageHost(t)
	h.registry.Limit("/manifests/", 9*time.Minute)
	var failed *runtime.LookupError
	if _, err := h.resolve("app:1", runtime.PullAlways); !errors.As(err, &failed) || failed.Unreachable || failed.RetryAfter.Round(3*time.Minute) != 9*time.Minute {
		t.Errorf("got %#v, want a refusal with Retry-After", err)
	}
}
