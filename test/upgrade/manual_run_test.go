//go:build upgrade

package upgrade

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/polltest"
)

var (
	// safeCommand matches the commands that change neither this machine, nor the hosts, the CA and the gossip key of the fleet.
	safeCommand = regexp.MustCompile(`^(base64|grep|jq|sed) |^picket (-n \S+ |--\S+ )*(annotate|apply|auth|backup|check|config|cordon|create|delete|` +
		`describe|diff|each .*-- (ls|test|uname)|events|exec|finish-upgrade|get|history|image|label|logs|` +
		`pki (host|init|renew|renewer|revoke|user|users)|protect|prune|recover|restore|rollout|status|support-bundle|taint|token|wait|why)( |$)`)
	// unsafeText matches the exceptions, a synopsis, and the lines that use the files, the programs or the variables of a real host.
	unsafeText = regexp.MustCompile("delete node|logs .*-f |exec -it|\\[-|picket-host|/(etc|root|run|tmp|usr|var)/|://|[$`]")
)

func (c printedCommand) canRun() bool {
	isUnsafe := func(words []string) bool { return !safeCommand.MatchString(strings.Join(words, " ")) }
	return c.isInBlock && len(c.invocations()) > 0 && !unsafeText.MatchString(c.line) && !slices.ContainsFunc(c.stages(), isUnsafe)
}

// step is a command with its result in the release.
type step struct {
	printedCommand
	resetsFirst bool
	succeeded   bool
}

const (
	// releasePatience ends a command that waits for minutes, as for a soak. Nothing is compared of it and of the rest of its section.
	releasePatience = 15 * time.Second
	sourcePatience  = time.Minute
)

// checkRuns runs the commands on a fleet of the release, and then on a fleet of this source. There, the same commands must succeed.
func (m manual) checkRuns(t *testing.T, old, this build) {
	var steps []step
	if !t.Run("release", func(t *testing.T) { steps = m.record(t, old) }) {
		return
	}
	r, compared := newReader(t, m, this), 0
	for _, s := range steps {
		if s.resetsFirst {
			r.reset()
		}
		if !s.succeeded {
			if _, err := r.follow(s.line, releasePatience); err == nil { // it may change something before it fails
				t.Logf("succeeds only with this source: %s", s.printedCommand)
			}
			continue
		}
		compared++
		err := polltest.Poll(sourcePatience, func() error { // the effect of the previous command may take longer on this fleet
			out, err := r.follow(s.line, sourcePatience)
			return withOutput(err, out)
		})
		if err != nil {
			t.Errorf("%s\nsucceeds with %s, but not with this source: %v", s.printedCommand, old.name, err)
		}
	}
	t.Logf("%d commands were run, of which %d succeed with %s", len(steps), compared, old.name)
	if compared < 80 {
		t.Error("too few commands succeed with the release: the fleet lacks what its manual assumes")
	}
}

// record runs the commands with the release. Each page begins with the same objects.
func (m manual) record(t *testing.T, old build) (steps []step) {
	r := newReader(t, m, old)
	var page string
	var timedOut printedCommand
	for _, c := range m.commands {
		c.line = strings.ReplaceAll(c.line, "/usr/share/picket/examples/", "")
		followsTimeout := c.page == timedOut.page && c.heading == timedOut.heading
		if !c.canRun() || followsTimeout {
			continue
		}
		s := step{printedCommand: c, resetsFirst: c.page != page}
		if s.resetsFirst {
			r.reset()
		}
		out, err := r.follow(c.line, releasePatience)
		s.succeeded, page = err == nil, c.page
		if err != nil {
			t.Logf("not compared: %s\n%.200s", c, withOutput(err, out))
		}
		if errors.Is(err, errTimeout) {
			timedOut, page = c, ""
			continue
		}
		steps = append(steps, s)
	}
	return steps
}
