//go:build realhost

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// When the registry limits one layer, one host receives Retry-After. All hosts obey it, and their pods show it.
func TestRealRetryAfter(t *testing.T) {
	const hosts = 3
	f := newRealFleet(t, hosts, 0, lab.Options{})
	image := largeImage(t, 3, 1)
	manifest, err := image.Manifest()
	f.Must(err)
	f.Must(f.Registry.Push("large:1", image))
	f.Registry.Limit(manifest.Layers[len(manifest.Layers)-1].Digest.String(), 5*time.Minute)
	f.Run(f.Hosts[0], strings.Replace(fleetWeb, "image: busybox", "image: large:1", 1), "apply", "-f", "-")
	for _, h := range f.Hosts {
		f.Until("the pod on "+h.Name+" shows the limit", func() bool {
			message, _ := f.Try(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name,
				"-o", "jsonpath={.items[*].status.containerStatuses[0].state.waiting.message}")
			return strings.Contains(message, "Retry-After")
		})
	}
	if n := f.Registry.Requests().Limited; n != 1 {
		t.Errorf("the registry refused %d requests, want 1", n)
	}
}
