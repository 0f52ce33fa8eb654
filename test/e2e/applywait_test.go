//go:build realhost

package e2e

import (
	"bufio"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/transcript"
)

// These tests show what a user of apply --wait reads. The lines of progress depend on timing, so the transcripts in testdata/wait, which
// -update writes, are not compared as a whole.

const (
	overlapCause = `pod range \S+ overlaps 10\.244\.255\.254/16 of interface eth0`
	// blamesManifest matches the advice for a mistake in a manifest.
	blamesManifest = `Apply a (working|corrected) version`
)

func TestRealWaitForABadChange(t *testing.T) {
	t.Parallel()
	f, door, _ := newDaemonFleet(t)
	f.Timeout = 4 * time.Minute
	f.Run(door, fleetWeb, "apply", "--wait", "-f", "-")
	f.protect()
	f.setDefaults(`"wave-soak": "5s, 0s"`)
	restore := func() { f.Run(door, fleetWeb, "apply", "--wait", "-f", "-") }

	w := f.startWait("web", strings.Replace(fleetWeb, "while true", "whle true", 1))
	w.awaitCause(`syntax error`)
	w.finish("crash", `raise the annotation|(?s:Warning.*Warning)`, `exited with code 2`, blamesManifest)
	restore()

	w = f.startWait("web", strings.Replace(fleetWeb, "busybox", "busybx", 1))
	w.awaitCause(`busybx was not found`)
	w.awaitCause(`cannot be created: .*busybx.*not found`)
	f.Run(door, "", "annotate", "ds/web", "picket.io/progress-deadline=1")
	w.finish("missing-image", `Aside|new pod \(`, `rolled back`)
	f.Run(door, "", "annotate", "ds/web", "picket.io/progress-deadline-")
	restore()

	f.protect("--strict")
	f.setDefaults(`"wave-soak": "5s, 0s"`)
	w = f.startWait("web", strings.Replace(fleetWeb, "sleep 0.1", "echo level=error msg=refused; sleep 1", 1))
	w.awaitCause(`logging errors`)
	w.finish("hold", blamesManifest, `\| level=error msg=refused`)
}

func TestRealWaitForAFaultOfTheHost(t *testing.T) {
	t.Parallel()
	f, door, _ := newDaemonFleet(t)
	f.Timeout = 2 * time.Minute
	f.Run(door, "{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}",
		"apply", "-f", "-")
	for _, h := range f.Hosts {
		f.awaitText(h, "10.244.", "get", "node", h.Name, "-o", "jsonpath={.spec.podCIDR}")
		f.Must(h.Run("ip", "address", "add", "10.244.255.254/16", "dev", "eth0"))
	}
	const blames, namesHost = blamesManifest + `|\bOther\b|new pod \(`, `error: .*fault of the host`

	w := f.startWait("first", strings.Replace(fleetWeb, "{name: web}", `{name: web, annotations: {picket.io/progress-deadline: "10"}}`, 1))
	w.awaitCause(overlapCause)
	w.finish("host-fault-unprotected", blames, namesHost)

	f.Run(door, strings.Replace(fleetWeb, "containers:", "hostNetwork: true\n      containers:", 1), "apply", "--wait", "-f", "-")
	f.protect()
	for name, file := range map[string]string{"new": "host-fault", "web": "host-fault-update"} {
		w = f.startWait(name, fleetWeb)
		w.awaitCause(overlapCause)
		f.Run(door, "", "annotate", "ds/"+name, "picket.io/progress-deadline=1")
		w.finish(file, blames, namesHost)
	}
}

// runningWait is an apply --wait for one DaemonSet on the first host.
type runningWait struct {
	*realFleet
	name  string
	ended chan error

	mu    sync.Mutex
	lines []string
	times []time.Time // of the lines
}

// startWait applies a variant of fleetWeb under a name.
func (f *realFleet) startWait(name, manifest string) *runningWait {
	f.T.Helper()
	ctx, cancel := context.WithTimeout(f.T.Context(), f.Timeout)
	cmd := f.Hosts[0].Picket(ctx, "apply", "--wait", "-f", "-")
	out, err := cmd.StdoutPipe()
	f.Must(err)
	cmd.Stdin, cmd.Stderr = strings.NewReader(strings.ReplaceAll(manifest, "web", name)), cmd.Stdout
	f.Must(cmd.Start())
	w := &runningWait{realFleet: f, name: name, ended: make(chan error, 1)}
	go func() {
		defer cancel()
		for lines := bufio.NewScanner(out); lines.Scan(); {
			w.mu.Lock()
			w.lines, w.times = append(w.lines, lines.Text()), append(w.times, time.Now())
			w.mu.Unlock()
		}
		w.ended <- cmd.Wait()
	}()
	return w
}

// printedAt returns when the command has first printed a matching line; zero if it has not.
func (w *runningWait) printedAt(pattern *regexp.Regexp) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, line := range w.lines {
		if pattern.MatchString(line) {
			return w.times[i]
		}
	}
	return time.Time{}
}

// awaitCause waits until picket why and the command both show a cause, and logs the delay. The progress deadline is far away, so the
// command must not keep the cause for its error. TestWaitFindsACauseWithoutAChange limits the delay, in virtual time.
func (w *runningWait) awaitCause(pattern string) {
	w.T.Helper()
	cause := regexp.MustCompile(pattern)
	w.Until("picket why shows "+pattern, func() bool {
		time.Sleep(500 * time.Millisecond) // each try starts a program
		why, _ := w.Try(w.Hosts[0], "", "why", "ds/"+w.name)
		return cause.MatchString(why)
	})
	known := time.Now()
	w.Until("apply --wait shows "+pattern, func() bool { return !w.printedAt(cause).IsZero() })
	w.T.Logf("apply --wait shows %q %.1f s after picket why", pattern, w.printedAt(cause).Sub(known).Seconds())
}

// finish waits until the command has failed. Its output must match the wanted patterns and not the unwanted one, and repeat no line.
func (w *runningWait) finish(name, unwanted string, wanted ...string) {
	w.T.Helper()
	if err := <-w.ended; err == nil || err.Error() != "exit status 1" {
		w.T.Errorf("%s: apply --wait ends with %v", name, err)
	}
	text := strings.Join(w.lines, "\n") + "\n"
	w.T.Logf("%s:\n%s", name, text)
	for _, pattern := range wanted {
		if !regexp.MustCompile(pattern).MatchString(text) {
			w.T.Errorf("%s: nothing matches %s", name, pattern)
		}
	}
	if found := regexp.MustCompile(unwanted).FindString(text); found != "" {
		w.T.Errorf("%s: the output has %q", name, found)
	}
	text = clock.ReplaceAllString(transcript.Normalize(text), "HH:MM:SS")
	w.refuseRepeatedLines(name, text)
	if *update {
		w.Must(os.WriteFile(filepath.Join("testdata", "wait", name+".txt"), []byte(text), 0o644))
	}
}

// clock matches the time of day with which a line of progress begins.
var clock = regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d`)

// counters matches the numbers that grow while the same problem lasts.
var counters = regexp.MustCompile(`\d+ (restarts?|so far)|(next|first restart) in \w+`)

// refuseRepeatedLines also finds lines that differ only in a time or a counter.
func (w *runningWait) refuseRepeatedLines(name, normalized string) {
	w.T.Helper()
	seen := map[string]bool{}
	for line := range strings.Lines(counters.ReplaceAllString(normalized, "N")) {
		if seen[line] {
			w.T.Errorf("%s: this line is repeated: %s", name, line)
		}
		seen[line] = true
	}
}
