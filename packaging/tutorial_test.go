//go:build packages

package packaging

import (
	"context"
	"flag"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/scripts/tutorial"
)

var update = flag.Bool("update", false, "write the actual output into the tutorials where it differs")

// stepTimeout is how long a step of a tutorial may take on one host.
const stepTimeout = 3 * time.Minute

var joinCommand = regexp.MustCompile(`(?m)^ +picket join (\S+)$`)

func TestOneHostTutorial(t *testing.T) {
	t.Parallel()
	r := reader{hosts: map[string]labtest.Container{"host-01": newSite(t).newHost(t, 1)}}
	r.follow(t, "one-host.md", func(tutorial.Step) {})
}

// reader follows a tutorial. It replaces only the word TOKEN, with the join token that an earlier step has printed.
type reader struct {
	hosts map[string]labtest.Container
	token string
}

// follow runs all steps of a tutorial, compares their output, and calls after for each.
func (r *reader) follow(t *testing.T, name string, after func(tutorial.Step)) {
	t.Helper()
	page, err := tutorial.Read("../docs/tutorials/" + name)
	if err != nil {
		t.Fatal(err)
	}
	changed := map[int]string{}
	for i, step := range page.Steps {
		for _, output := range r.run(t, step) {
			switch {
			case step.Matches(output):
			case *update && !step.IsExcerpt():
				changed[i] = output
			default:
				t.Errorf("%s:%d: the page has\n%s\nbut the output is\n%s\nIf the output is right, run: make package-test PACKAGEFLAGS=-update",
					page.Path, step.Line, step.Output, output)
			}
		}
		after(step)
	}
	if len(changed) > 0 {
		if err := os.WriteFile(page.Path, []byte(page.WithOutputs(changed)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// run runs a step on all of its hosts at once, and returns their output. As in a terminal, a command that fails shows only in the output.
func (r *reader) run(t *testing.T, step tutorial.Step) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	began, script := time.Now(), strings.ReplaceAll(step.Script, "TOKEN", r.token)
	outputs := make([]string, len(step.Hosts))
	var group sync.WaitGroup
	for i, name := range step.Hosts {
		host, ok := r.hosts[name]
		if !ok {
			t.Fatalf("line %d: the test has no %s", step.Line, name)
		}
		group.Go(func() {
			cmd := host.Command(ctx, "env", "--chdir=/root", "bash", "-c", script)
			cmd.WaitDelay = time.Second // the timeout kills only nsenter
			out, err := cmd.CombinedOutput()
			if err != nil && step.IsExcerpt() { // the omitted lines could hide the failure
				t.Errorf("the step in line %d fails on %s: %v\n%s", step.Line, name, err, out)
			}
			outputs[i] = string(out)
		})
	}
	group.Wait()
	t.Logf("%4.1f s  the step in line %d", time.Since(began).Seconds(), step.Line)
	if ctx.Err() != nil {
		t.Fatalf("the step does not end:\n%s\n%s\n%s", script, outputs, r.hosts["host-01"].Run(t, "picket status || true"))
	}
	if printed := joinCommand.FindStringSubmatch(outputs[0]); printed != nil {
		r.token = printed[1]
	}
	return outputs
}
