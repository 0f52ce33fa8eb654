//go:build realhost

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// While the registry is away, `picket status` names the image that only one of the hosts has that need it, with the command that brings it to
// the others. An image that one host is to have is all right.
func TestRealImageAtRisk(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{})
	one, two := f.Hosts[0], f.Hosts[1]
	image := largeImage(t, 1, 1)
	digest, err := image.Digest()
	f.Must(err)
	next := "next@" + digest.String()
	f.Must(f.Registry.Push("next:1", image))
	f.Must(f.Registry.Push("single:1", largeImage(t, 1, 2)))
	single := strings.NewReplacer("busybox", "single:1", "web", "single", "      containers:", "      nodeSelector: {kubernetes.io/hostname: host-03}\n      containers:").Replace(fleetWeb)
	f.Run(one, single, "apply", "-f", "-")
	web := strings.Replace(fleetWeb, "spec:\n", "spec:\n  updateStrategy: {type: OnDelete}\n", 1)
	f.Run(one, web, "apply", "-f", "-")
	f.Until("all run", func() bool { return len(f.pods(one)) == 4 })
	f.Run(one, strings.Replace(web, "busybox", next, 1), "apply", "-f", "-")
	f.Run(one, "", "delete", "pod", "-l", "app=web", "--field-selector=spec.nodeName=host-02")
	f.Until("the second host runs the next image", func() bool { return len(f.pods(one)) == 4 })
	status := func() string {
		out, _ := f.Try(one, "", "status") // fails if something is wrong, such as a full disk
		return out
	}
	if out := status(); strings.Contains(out, next) {
		t.Errorf("the registry has it:\n%s", out)
	}
	f.Must(f.Registry.Refuse())
	out := status()
	_, risk, _ := strings.Cut(out, "default/web needs the image "+next)
	why, command, _ := strings.Cut(risk, "\n    picket ")
	if !strings.Contains(why, "only host-02 has this image, and it cannot be pulled from a registry: ") || !strings.Contains(why, "connection refused") || strings.Contains(out, "single:1") {
		t.Fatalf("without the registry:\n%s", out)
	}
	command, _, _ = strings.Cut(command, "\n")
	t.Log(f.Run(one, "", strings.Fields(command)...))
	if out := status(); strings.Contains(out, next) {
		t.Errorf("all have it:\n%s", out)
	}
	if out := f.Run(two, "", "image", "list"); !regexp.MustCompile(next + `.* 1 \(host-02\) +2 \(host-01, host-03\)`).MatchString(out) {
		t.Errorf("who has it ready:\n%s", out)
	}
	if out := f.Run(two, "", "image", "list", "-o", "jsonpath={.items[*].running}"); !strings.Contains(out, `["host-02"]`) {
		t.Errorf("as JSON: %s", out)
	}
}

// A registry goes away in the middle of an update's image, and comes back; then the host that has most of the image loses its power, and the agent
// of another one is killed. Every host ends with the image, and no daemon stops before its next one can start.
func TestRealImagesThroughTrouble(t *testing.T) {
	t.Parallel()
	const layers, megabytes = 4, 12
	f := newRealFleet(t, 4, 0, lab.Options{})
	one := f.Hosts[0]
	f.Run(one, fleetWeb, "apply", "-f", "-")
	f.Until("all run", func() bool { return len(f.pods(one)) == 4 })
	before := f.pods(one)
	allGoOn := func(h *lab.Host) {
		t.Helper()
		now := f.pods(h)
		if slices.ContainsFunc(before, func(pod string) bool { return !slices.Contains(now, pod) }) {
			t.Errorf("%v run, not %v", now, before)
		}
	}
	f.Must(f.Registry.Push("large:1", largeImage(t, layers, megabytes)))
	f.Registry.Requests()
	sent := int64(0)
	// The registry nearly stops while a fault is injected. Otherwise a host could get the whole image first, and begin the update.
	const speed, crawl = 6_000_000, 100_000
	leaves := func(part float64) {
		f.Registry.Slow(speed)
		defer f.Registry.Slow(crawl)
		f.Until(fmt.Sprintf("%.0f %% of the image have left the registry", 100*part), func() bool {
			sent += f.Registry.Requests().Bytes
			return float64(sent) > part*layers*megabytes*(1<<20)
		})
	}
	f.Registry.Slow(crawl)
	f.Run(one, strings.Replace(fleetWeb, "image: busybox", "image: large:1", 1), "apply", "-f", "-")
	leaves(0.4)
	f.Must(f.Registry.Refuse())
	f.Until("the reason is told", func() bool {
		out, _ := f.Try(one, "", "status")
		return strings.Contains(out, "registry cannot be reached")
	})
	allGoOn(one)
	f.Must(f.Registry.Reopen())
	leaves(0.8)
	byParts := slices.Clone(f.Hosts)
	slices.SortFunc(byParts, func(a, b *lab.Host) int {
		return int(f.metric(b, "picket_image_received_bytes_total") - f.metric(a, "picket_image_received_bytes_total"))
	})
	f.Must(byParts[0].Crash())
	f.Must(byParts[1].Kill())
	f.Must(byParts[1].Start(t.Context()))
	f.Until("the others notice the power cut", func() bool {
		return !slices.ContainsFunc(byParts[1:], func(h *lab.Host) bool {
			out, _ := f.Try(h, "", "get", "node", byParts[0].Name)
			return !strings.Contains(out, "NotReady")
		})
	})
	f.Registry.Slow(4 * speed)
	f.Until("those that are left have it", func() bool {
		out, err := f.Try(byParts[2], "", "image", "list")
		return err == nil && regexp.MustCompile(`large:1 +\S+ +\S+ +<none> +3 \(`).MatchString(out)
	})
	allGoOn(byParts[2])
	f.Must(byParts[0].Start(t.Context()))
	f.Run(byParts[0], "", "rollout", "status", "daemonset/web", "--timeout=60s")
	f.Until("all run it", func() bool {
		return regexp.MustCompile(`large:1 +\S+ +\S+ +4 \(`).MatchString(f.Run(one, "", "image", "list"))
	})
	sent += f.Registry.Requests().Bytes
	t.Logf("%.2f times the image has left the registry", float64(sent)/(layers*megabytes<<20))
}
