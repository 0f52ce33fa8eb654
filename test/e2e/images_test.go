//go:build realhost

package e2e

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// largeImage is busybox with layers of some megabytes, which nothing can compress.
func largeImage(t testing.TB, layers, megabytes int) v1.Image {
	t.Helper()
	image, err := runtimetest.Image{}.Build()
	if err != nil {
		t.Fatal(err)
	}
	random := rand.NewChaCha8([32]byte{byte(layers), byte(megabytes)})
	for i := range layers {
		var layer bytes.Buffer
		content := make([]byte, megabytes<<20)
		_, _ = random.Read(content)
		w := tar.NewWriter(&layer)
		err := w.WriteHeader(&tar.Header{Name: fmt.Sprint("large-", i), Mode: 0o644, Size: int64(len(content))})
		if err == nil {
			_, err = w.Write(content)
		}
		if err = errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		if image, err = mutate.AppendLayers(image, static.NewLayer(layer.Bytes(), types.OCIUncompressedLayer)); err != nil {
			t.Fatal(err)
		}
	}
	return image
}

// metric sums a counter of a host over its labels.
func (f *realFleet) metric(h *lab.Host, name string) (sum float64) {
	text, err := h.Metrics(f.T.Context())
	f.Must(err)
	for _, m := range regexp.MustCompile(`(?m)^`+name+`(?:\{.*\})? (\S+)$`).FindAllStringSubmatch(text, -1) {
		value, err := strconv.ParseFloat(m[1], 64)
		f.Must(err)
		sum += value
	}
	return sum
}

// processorTime returns what the agents of the first hosts have used on average, and their containerds with the shims.
func (f *realFleet) processorTime(hosts int) (agents, containerds time.Duration) {
	for _, h := range f.Hosts[:hosts] {
		agents += runtimetest.CPUTime(f.T, h.PID())
		for _, pid := range runtimetest.ProcessesOf(f.T, "containerd", filepath.Join(h.Dir, "c")) {
			containerds += runtimetest.CPUTime(f.T, pid)
		}
	}
	round := func(d time.Duration) time.Duration { return (d / time.Duration(hosts)).Round(10 * time.Millisecond) }
	return round(agents), round(containerds)
}

// The hosts of a fleet bring each other an image: it leaves the registry hardly more than once. A host that comes later gets it although the
// registry is gone. PICKET_HOSTS starts another number of hosts.
func TestRealImagesFromPeers(t *testing.T) {
	const layers, megabytes, speed = 6, 33, 10_000_000
	hosts := 6
	if n, err := strconv.Atoi(os.Getenv("PICKET_HOSTS")); err == nil {
		hosts = n
	}
	f := newRealFleet(t, hosts, 1, lab.Options{})
	image := largeImage(t, layers, megabytes)
	digest, err := image.Digest()
	f.Must(err)
	f.Must(f.Registry.Push("large:1", image))
	f.Registry.Slow(speed)
	f.Registry.Requests()
	agentsBefore, containerdsBefore := f.processorTime(hosts)
	began := time.Now()
	f.Run(f.Hosts[0], strings.Replace(fleetWeb, "image: busybox", "image: large@"+digest.String(), 1), "apply", "-f", "-")
	size := float64(layers * megabytes << 20)
	one := time.Duration(size / speed * float64(time.Second))
	poll := time.NewTicker(200 * time.Millisecond) // each look costs the host some milliseconds
	defer poll.Stop()
	for _, h := range f.Hosts[:hosts] {
		for f.metric(h, "picket_image_received_bytes_total") < size {
			if <-poll.C; time.Since(began) > 10*one {
				t.Fatalf("%s does not get the image", h.Name)
			}
		}
	}
	there := time.Since(began)
	f.Run(f.Hosts[0], "", "rollout", "status", "daemonset/web", "--timeout=50s")
	f.Until("the image runs everywhere", func() bool { return len(f.pods(f.Hosts[0])) == hosts })
	took, asked := time.Since(began), f.Registry.Requests()
	t.Logf("%d hosts have %.0f MB after %s, %.2f times what one host needs, and run it after %s; %.2f times the image has left the registry, in %d requests",
		hosts, size/1e6, there.Round(100*time.Millisecond), float64(there)/float64(one), took.Round(100*time.Millisecond), float64(asked.Bytes)/size, asked.Total())
	agents, containerds := f.processorTime(hosts)
	t.Logf("each host has used %s of processor time for picketd, %s for containerd and its shims", agents-agentsBefore, containerds-containerdsBefore)
	var sent, received float64
	for _, h := range f.Hosts[:hosts] {
		sent += f.metric(h, "picket_image_sent_bytes_total")
		received += f.metric(h, "picket_image_received_bytes_total")
	}
	if received < float64(hosts)*size || sent < received-float64(asked.Bytes)-1e6 {
		t.Errorf("the hosts tell that they got %.0f bytes and sent %.0f", received, sent)
	}
	if float64(asked.Bytes) > 3*size {
		t.Errorf("%d bytes have left the registry, more than three times the image", asked.Bytes)
	}

	f.Must(f.Registry.Refuse())
	f.Must(f.Hosts[hosts].Start(t.Context()))
	f.Until("the new host runs it, too", func() bool { return runsOn(f.pods(f.Hosts[0]), f.Hosts[hosts].Name) })
}
