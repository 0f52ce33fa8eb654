//go:build packages

package packaging

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/tutorial"
)

var update = flag.Bool("update", false, "write the actual output into the tutorials where it differs")

// stepTimeout is how long a step of a tutorial may take on one host.
const stepTimeout = 3 * time.Minute

var joinCommand = regexp.MustCompile(`(?m)^ +picket join (\S+)$`)

func TestOneHostTutorial(t *testing.T) {
	t.Parallel()
	r := reader{hosts: map[string]labtest.Container{"host-01": newSite(t, onlyIPv4).newHost(t, 1)}}
	r.follow(t, "one-host.md", func(tutorial.Step) {})
}

// Both tutorials work on hosts without IPv4, with the changes that the second one asks for. The pods reach the site, and after a restart
// picketd does not take the address of its own bridge.
func TestTutorialsWithOnlyIPv6(t *testing.T) {
	t.Parallel()
	site := newSite(t, onlyIPv6)
	r := reader{hosts: map[string]labtest.Container{}, edit: strings.NewReplacer("10.0.0.", onlyIPv6.prefix, "port(5514)", "port(5514) ip-protocol(6)")}
	for n := 1; n <= 3; n++ {
		r.hosts[fmt.Sprint("host-0", n)] = site.newHost(t, n)
	}
	r.follow(t, "three-hosts.md", func(tutorial.Step) {})

	alone := site.newHost(t, 4)
	alone.Run(t, "hostname host-01")
	r.hosts["host-01"] = alone
	r.follow(t, "one-host.md", func(tutorial.Step) {})
	alone.Run(t, "dpkg --install /files/picket.deb && picket run client --image=busybox:1.35 -- sleep 1d && picket wait --for=condition=Ready pod/client && systemctl restart picketd")
	alone.Until(t, "picket exec client -- nc -w 1 fd00:10::254 5000")
	alone.Run(t, "picket get nodes -o wide | grep ' fd00:10::4 ' && picket delete pod client --now")
}

// reader follows a tutorial. It replaces the word TOKEN with the join token that an earlier step has printed.
type reader struct {
	hosts map[string]labtest.Container
	token string
	edit  *strings.Replacer // what the reader changes in the page; nil for nothing
}

// follow runs all steps of a tutorial, compares their output, and calls after for each.
func (r *reader) follow(t *testing.T, name string, after func(tutorial.Step)) {
	t.Helper()
	page, err := tutorial.Read("../docs/tutorials/" + name)
	if err != nil {
		t.Fatal(err)
	}
	r.followPage(t, page, after)
}

func (r *reader) followPage(t *testing.T, page tutorial.Page, after func(tutorial.Step)) {
	t.Helper()
	changed := map[int]string{}
	for i, step := range page.Steps {
		if r.edit != nil {
			step.Script, step.Output = r.edit.Replace(step.Script), r.edit.Replace(step.Output)
		}
		for _, output := range r.run(t, step) {
			switch {
			case step.Matches(output):
			case *update && !step.IsExcerpt() && r.edit == nil:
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
