//go:build ansible

package shippers

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// This file has what every shipper's recipe must do.

const site = "ansible-playbook -i inventory.yml picketd.picket.site"

// recipesDir may be that of a release, to see what its recipes lose.
var recipesDir = cmp.Or(os.Getenv("PICKET_RECIPES"), "../../configs/examples/host")

// shipper is a recipe with its backend, which runs on the controller.
type shipper struct {
	name   string // of the DaemonSet, and of its file in configs/examples/host
	secret string // the manifest of its Secret
	// startBackend may be called again after stop.
	startBackend func() (stop func())
	// received returns all that the backend has accepted, with each message once for each time it has arrived.
	received func() string
	// badForProbe are changes that must stop without Prometheus. The first is a wrong credential.
	badForProbe []badChange
	// badForCheck are changes that the wave check must stop.
	badForCheck []badChange
	// acceptedFile is the file in the container whose time is that of the last successful test of the backend.
	acceptedFile string
	// filter is a good change, after which the shipper sends no line of an idle host.
	filter func(manifest string) string
	// checkData tests what only this shipper promises. It runs while the shipper works on all hosts, and may be nil.
	checkData func()
}

// badChange replaces a text of the recipe or the Secret.
type badChange struct {
	name, old, new string
	cause          string // a part of the failure's message
}

// manifest returns the shipper's recipe, ready to deploy.
func (f *fleet) manifest(s shipper) string {
	f.t.Helper()
	recipe, err := os.ReadFile(filepath.Join(recipesDir, s.name+".yaml"))
	f.must(err)
	return f.configure(string(recipe), s)
}

// configure gives a recipe the backend's address, short times, and the Secret.
func (f *fleet) configure(recipe string, s shipper) string {
	f.t.Helper()
	text := f.replace(recipe, "logs.example.com", labtest.ControllerAddress)
	return f.withShortSoak(text) + "---\n" + s.secret
}

func (f *fleet) withShortSoak(recipe string) string {
	f.t.Helper()
	const protect = `    picket.io/protect: "true"`
	recipe = strings.Replace(recipe, `progress-deadline: "120"`, `progress-deadline: "60"`, 1)
	return f.replace(recipe, protect, "    picket.io/wave-soak: 10s\n"+protect)
}

// testBadChanges deploys with Ansible, at first without Prometheus. The installation already has a wrong credential, and each bad change
// follows a working revision.
func (f *fleet) testBadChanges(s shipper) {
	const (
		file              = "prod/manifests/shipper.yaml"
		push              = site + " --tags picket_manifests"
		withoutPrometheus = " -e picket_prometheus_url="
	)
	s.startBackend()
	good := f.manifest(s)
	expectStop := func(change badChange, command string) {
		before := f.containers()
		began := time.Now()
		f.write(file, f.replace(good, change.old, change.new))
		out, err := f.try(command)
		if err == nil {
			f.t.Fatalf("%s has passed:\n%s", change.name, out)
		}
		f.expect(out, change.cause)
		f.expectOneChanged(change.name, before)
		f.t.Logf("%s was stopped after %s: %s", change.name, time.Since(began).Round(time.Second), causePattern.FindString(out))
	}
	expectRollbacks := func(changes []badChange, command string) {
		for _, change := range changes {
			expectStop(change, command)
			f.door().Eventually("picket rollout accept ds/" + s.name)
			f.door().Run("picket rollout status ds/" + s.name)
		}
	}

	expectStop(s.badForProbe[0], site+withoutPrometheus)
	f.machines[0].Run("seq --format='numbered line %.0f of first-1.' 200 | logger") // more than a new host begins with
	f.write(file, good)
	f.shell(push + withoutPrometheus)
	f.expectLines(s, numberedLines(200, "first-1"), 0)

	f.startNumbering()
	expectRollbacks(s.badForProbe, push+withoutPrometheus)

	f.startPrometheus("2s")
	f.write(file, good)
	f.shell(site)
	expectRollbacks(s.badForCheck, push)
	f.expectAllNumbers(s)
}

var causePattern = regexp.MustCompile(`revision \d+ failed (its check|on)[^"\n]*`)

// testDelivery deploys with picket apply, at first without Prometheus. No line may be lost afterwards.
func (f *fleet) testDelivery(s shipper) {
	const goodChanges = 10
	stopBackend := s.startBackend()
	good := f.manifest(s)
	f.shell(site + " -e picket_manifests= -e picket_prometheus_url=")
	f.expect(f.withFile(good, "picket check FILE"), "it is not proven")
	f.withFile(good, "picket apply -f FILE --wait")

	f.startPrometheus("2s")
	const process = "systemctl show --property=MainPID picketd"
	before := f.door().Run(process)
	f.shell(site + " -e picket_manifests=")
	if f.door().Run(process) != before {
		f.t.Error("picket_prometheus_url has restarted picketd")
	}
	f.door().Eventually("picket check /root/manifest.yaml | grep 'the check passes on host-01, host-02, host-03'")

	update := func() {
		began := time.Now()
		f.door().Run("picket rollout restart ds/" + s.name + " && picket rollout status --timeout=5m ds/" + s.name)
		f.t.Logf("a good change took %s", time.Since(began).Round(time.Second))
	}
	update() // the hosts are idle
	for _, manifest := range []string{s.filter(good), good} {
		f.withFile(manifest, "picket apply -f FILE --wait")
	}
	f.startNumbering()
	if s.checkData != nil {
		s.checkData()
	}
	for range goodChanges - 3 {
		update()
	}
	for _, m := range f.machines {
		m.Run("systemctl restart picketd")
	}
	stopBackend()
	time.Sleep(time.Minute)
	s.startBackend()
	f.expectAllNumbers(s)
}

// withFile runs a command on a door, with a manifest in FILE.
func (f *fleet) withFile(manifest, command string) string {
	f.t.Helper()
	f.must(os.WriteFile(filepath.Join(f.door().Dir, "root/root/manifest.yaml"), []byte(manifest), 0o600))
	return f.door().Run(strings.ReplaceAll(command, "FILE", "/root/manifest.yaml"))
}

// numbering logs five lines a second until /run/stop exists. It then writes their number to /run/numbered. A line is no argument of
// logger, because the journal would have it in a second field.
const numbering = `n=0
while [ ! -e /run/stop ]; do n=$((n + 1)); echo "numbered line $n of $1." | logger; sleep 0.2; done
echo $n >/run/numbered`

var numberedPattern = regexp.MustCompile(`numbered line \d+ of [a-z]+-\d+\.`)

func (f *fleet) startNumbering() {
	f.t.Helper()
	for _, m := range f.machines {
		f.must(os.WriteFile(filepath.Join(m.Dir, "root/root/numbering"), []byte(numbering), 0o600))
		m.Run("systemd-run --unit=numbering sh /root/numbering " + m.Name)
	}
}

// expectAllNumbers ends the numbering, waits until the backend has every line, and reports the duplicates.
func (f *fleet) expectAllNumbers(s shipper) {
	f.t.Helper()
	var lines []string
	for _, m := range f.machines {
		last, err := strconv.Atoi(strings.TrimSpace(m.Eventually("touch /run/stop && grep . /run/numbered")))
		f.must(err)
		lines = append(lines, numberedLines(last, m.Name)...)
	}
	f.expectLines(s, lines, 0)
}

func numberedLines(count int, source string) (lines []string) {
	for n := 1; n <= count; n++ {
		lines = append(lines, fmt.Sprintf("numbered line %d of %s.", n, source))
	}
	return lines
}

// expectLines waits until the backend has all but maxLost of some numbered lines, and reports the duplicates.
func (f *fleet) expectLines(s shipper, lines []string, maxLost int) {
	f.t.Helper()
	f.eventually("the numbered lines arrive", func() error {
		lost, duplicates := s.count(lines)
		if len(lost) > maxLost {
			return fmt.Errorf("%d of %d are missing, from %q to %q", len(lost), len(lines), lost[0], lost[len(lost)-1])
		}
		f.t.Logf("%s: %d lines, %d lost, %d duplicates", s.name, len(lines), len(lost), duplicates)
		return nil
	})
}

func (s shipper) count(lines []string) (lost []string, duplicates int) {
	arrivals := map[string]int{}
	for _, line := range numberedPattern.FindAllString(s.received(), -1) {
		arrivals[line]++
	}
	for _, line := range lines {
		if arrivals[line] == 0 {
			lost = append(lost, line)
		}
		duplicates += max(arrivals[line]-1, 0)
	}
	return lost, duplicates
}

// eventually waits for a check that reads all that the backend has received, which is too slow for frequent polls.
func (f *fleet) eventually(what string, check func() error) {
	f.t.Helper()
	labtest.Eventually(f.t, patience, what, func() error {
		time.Sleep(time.Second)
		return check()
	})
}

// expectReceived waits until the backend has accepted something that matches a regular expression.
func (f *fleet) expectReceived(s shipper, pattern string) {
	f.t.Helper()
	compiled := regexp.MustCompile(pattern)
	f.eventually("the backend receives a record", func() error {
		if !compiled.MatchString(s.received()) {
			return fmt.Errorf("nothing matches %s", pattern)
		}
		return nil
	})
}
