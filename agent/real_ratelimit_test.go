package agent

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
	f.must(err)
	f.must(f.Registry.Push("large:1", image))
	f.Registry.Limit(manifest.Layers[len(manifest.Layers)-1].Digest.String(), 5*time.Minute)
	f.run(f.Hosts[0], strings.Replace(fleetWeb, "image: busybox", "image: large:1", 1), "apply", "-f", "-")
	var messages string
	f.eventually("every pod shows the limit", func() bool {
		messages, _ = f.picket(f.Hosts[0], "", "get", "pods", "-o", `jsonpath={range .items[*]}{.status.containerStatuses[0].state.waiting.message}{"\n"}{end}`)
		return strings.Count(messages, "Retry-After") == hosts
	})
	if n := f.Registry.Requests().Limited; n != 1 {
		t.Errorf("the registry refused %d requests, want 1", n)
	}
	t.Log(messages)
}
