//go:build ansible

package shippers

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
)

const (
	rulesDir   = "../../deploy/prometheus"
	alertsPage = "../../docs/alerts.md"
	// alertDeadline is how long a loss may stay unnoticed.
	alertDeadline = 5 * time.Minute
	logFile       = "/var/log/shop.log"
)

// scene is one host with a working shipper, to which situations happen.
type scene struct {
	*fleet
	shipper
	host        *labtest.Machine
	readsFiles  bool
	stopBackend func()
	batches     int      // how many calls have logged lines
	logged      []string // in the present situation
}

// situation is something that happens to a host or to its backend. It logs lines meanwhile.
type situation struct {
	name   string
	happen func(s *scene)
}

// newScene deploys a manifest of the shipper, whose state is on a small disk of its own.
func newScene(f *fleet, of shipper, manifest string) *scene {
	f.t.Helper()
	s := &scene{fleet: f, shipper: of, host: f.door(), stopBackend: of.startBackend()}
	s.host.Run("mkdir " + s.stateDir() + " && mount -t tmpfs -o size=1g state " + s.stateDir() + " && touch " + logFile)
	f.withFile(manifest, "picket apply -f FILE --wait")
	return s
}

func (s *scene) stateDir() string { return "/var/lib/" + s.name }

// play runs each situation as a subtest. Lines that are logged before and after a situation must arrive.
func (s *scene) play(situations []situation) {
	parent := s.t
	defer func() { s.t = parent }()
	for _, situation := range situations {
		parent.Run(situation.name, func(t *testing.T) {
			s.t = t
			s.logged = nil
			s.log(10)
			s.expectLogged(0)

			situation.happen(s)

			s.log(100)
			s.expectLogged(0)
		})
	}
}

// numbered returns a command that prints new numbered lines, which are then expected at the backend.
func (s *scene) numbered(count int) string {
	s.batches++
	s.logged = append(s.logged, numberedLines(count, fmt.Sprintf("batch-%d", s.batches))...)
	return fmt.Sprintf("seq --format='numbered line %%.0f of batch-%d.' %d", s.batches, count)
}

// logging returns a command that writes lines to each source that the shipper reads.
func (s *scene) logging(count int) string {
	command := s.numbered(count) + " | logger"
	if s.readsFiles {
		command += " && " + s.numbered(count) + " >>" + logFile
	}
	return command
}

func (s *scene) log(count int) {
	s.t.Helper()
	s.host.Run(s.logging(count))
}

// logFor logs some lines each second.
func (s *scene) logFor(duration time.Duration, count int) {
	s.t.Helper()
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second) {
		s.log(count)
	}
}

// expectLogged waits for the lines that were logged since its last call.
func (s *scene) expectLogged(maxLost int) {
	s.t.Helper()
	s.expectLines(s.shipper, s.logged, maxLost)
	s.logged = nil
}

// acceptLoss reports how many lines are missing, once later lines have arrived.
func (s *scene) acceptLoss() {
	s.t.Helper()
	earlier := s.logged
	s.logged = nil
	s.log(10)
	s.expectLogged(0)
	s.expectLines(s.shipper, earlier, len(earlier))
}

// playWithin is play for situations that must neither restart a container nor exceed its memory limit. The machines do not enforce that
// limit, so the test samples the memory that the kernel could not reclaim. programs matches the names of the processes.
func (s *scene) playWithin(limitMiB int, programs string, situations []situation) {
	s.t.Helper()
	pattern := regexp.MustCompile(`(?s)^Name:\t(?:` + programs + `)\n.*\nRssAnon:\s+(\d+) kB`)
	ctx, stop := context.WithCancel(s.t.Context())
	var sampler sync.WaitGroup
	peak := 0
	sampler.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			peak = max(peak, anonymousMiB(pattern))
		}
	})
	s.play(situations)
	stop()
	sampler.Wait()

	s.t.Logf("the peak of anonymous memory is %d MiB", peak)
	if peak == 0 || peak > limitMiB {
		s.t.Errorf("want at most %d MiB", limitMiB)
	}
	restarts := s.host.Run("picket get pods --output=jsonpath='{..restartCount}'")
	if strings.Trim(restarts, "0 ") != "" {
		s.t.Errorf("the containers have restarted: %s", restarts)
	}
}

// anonymousMiB adds up the kilobytes that a pattern finds in the statuses of the processes of this controller and its machine.
func anonymousMiB(pattern *regexp.Regexp) int {
	paths, _ := filepath.Glob("/proc/[0-9]*/status") // fails only for an invalid pattern
	total := 0
	for _, path := range paths {
		status, _ := os.ReadFile(path) // the process may have exited
		if match := pattern.FindSubmatch(status); match != nil {
			kilobytes, _ := strconv.Atoi(string(match[1]))
			total += kilobytes
		}
	}
	return total / 1024
}

// startAlerts runs Prometheus with the files that picket ships, and waits until it scrapes the shipper.
func (s *scene) startAlerts() {
	s.t.Helper()
	for _, name := range []string{"prometheus.yml", "picket-rules.yml"} {
		text, err := os.ReadFile(filepath.Join(rulesDir, name))
		s.must(err)
		s.write(name, strings.ReplaceAll(string(text), "http://host-01", "http://"+s.host.Address))
	}
	s.start("prometheus.log", s.debian("usr/bin/prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=samples")
	s.expectSamples(`count_over_time(up{daemonset="` + s.name + `"}[5m]) > 1`)
	s.expectSamples(`absent(ALERTS{alertname=~"PicketLog.*"})`)
}

// expectSamples waits until a query has a result.
func (s *scene) expectSamples(query string) {
	s.t.Helper()
	s.eventually(query+" has a result", func() error {
		response, err := http.Get("http://127.0.0.1:9090/api/v1/query?query=" + url.QueryEscape(query))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		answer, err := io.ReadAll(response.Body)
		if err == nil && !strings.Contains(string(answer), `"value":`) {
			return fmt.Errorf("the answer is %s", answer)
		}
		return err
	})
}

// expectMetricsOfRules checks that the shipper has exposed each metric with a prefix that the alerts use.
func (s *scene) expectMetricsOfRules(prefix string) {
	s.t.Helper()
	for _, name := range regexp.MustCompile(prefix+`\w+`).FindAllString(s.read("picket-rules.yml"), -1) {
		s.expectSamples(`last_over_time(` + name + `{daemonset="` + s.name + `"}[1h])`)
	}
}

// fillDisk leaves no space on the disk of the state.
func (s *scene) fillDisk() (free func()) {
	s.t.Helper()
	s.host.Run("cd " + s.stateDir() + " && fallocate --length $(df --block-size=1 --output=avail . | tail -n 1) filler")
	return func() { s.host.Run("rm " + s.stateDir() + "/filler") }
}

// expectAlert waits until an alert fires for the host.
func (s *scene) expectAlert(name string, since time.Time) {
	s.t.Helper()
	s.expectSamples(`ALERTS{alertname="` + name + `", alertstate="firing", instance="` + s.host.Name + `"}`)
	delay := time.Since(since).Round(time.Second)
	s.t.Logf("%s has fired after %s", name, delay)
	if delay > alertDeadline {
		s.t.Errorf("want at most %s", alertDeadline)
	}
}
