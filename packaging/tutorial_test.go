//go:build packages

package packaging

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/tutorial"
)

var update = flag.Bool("update", false, "write the actual output into the pages where it differs")

// stepTimeout is how long a step of a tutorial may take on one host.
const stepTimeout = 4 * time.Minute

var joinCommand = regexp.MustCompile(`(?m)^ +picket join (\S+)$`)

const tutorialPage = "../docs/tutorials/three-hosts.md"

// withOneHost turns the output of three hosts into that of a single host, which is its own canary.
var withOneHost = strings.NewReplacer(
	"host-02", "host-01",
	"Fleet: prod", "Fleet: picket",
	"on 3 of 3 hosts", "on 1 of 1 host",
	"on 3 hosts", "on 1 host",
	"3       3       0", "1       1       0",
	"3         3            3", "1         1            1",
	"Doors: host-01 is the only door, so you cannot change the fleet while it is down. Add another door.\n"+
		"    picket pki door NAME --address=ADDRESS --dir=picket-fleet | ssh NAME picket join -\n\n", "",
)

// The tutorial works without its optional section. Then an update waits for a missing ConfigMap.
func TestOneHostTutorial(t *testing.T) {
	t.Parallel()
	host := newSite(t, onlyIPv4).newHost(t, 1)
	r := reader{hosts: map[string]labtest.Container{"host-01": host}, edit: withOneHost}
	before, after := aroundOptionalSection(t)
	r.followPage(t, before, func(tutorial.Step) {})
	r.followPage(t, after, func(tutorial.Step) {})
	r.awaitMissingConfigMap(t)
	host.Run(t, "apt-get purge -y picket")
}

// The tutorial and the example for syslog-ng work on hosts without IPv4, with the changes that the manual asks for. The pods reach the
// site, and after a restart picketd does not take the address of its own bridge.
func TestTutorialsWithOnlyIPv6(t *testing.T) {
	t.Parallel()
	site := newSite(t, onlyIPv6)
	r := reader{hosts: map[string]labtest.Container{}, edit: strings.NewReplacer("10.0.0.", onlyIPv6.prefix, "port(5514)", "port(5514) ip-protocol(6)")}
	for n := 1; n <= 3; n++ {
		r.hosts[fmt.Sprint("host-0", n)] = site.newHost(t, n)
	}
	r.followPage(t, readTutorial(t), func(tutorial.Step) {})
	r.shipLogs(t)

	alone := site.newHost(t, 4)
	alone.Run(t, "hostname host-01 && hostname >/etc/hostname")
	r.hosts["host-01"] = alone
	before, _ := aroundOptionalSection(t)
	r.followPage(t, before, func(tutorial.Step) {})
	r.awaitMissingConfigMap(t)
	alone.Run(t, "picket run client --image=busybox:1.35 -- sleep 1d && picket wait --for=condition=Ready pod/client && systemctl restart picketd")
	alone.Until(t, "picket exec client -- nc -w 1 fd00:10::254 5000")
	alone.Run(t, "picket get nodes -o wide | grep ' fd00:10::4 ' && picket delete pod client --now")
	alone.Run(t, "mount --rbind /var/lib/picket /var/lib/picket && apt-get purge -y picket") // as if picket had a disk of its own
}

func readTutorial(t *testing.T) tutorial.Page {
	t.Helper()
	page, err := tutorial.Read(tutorialPage)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// aroundOptionalSection returns the steps of the tutorial before and after the section that adds hosts.
func aroundOptionalSection(t *testing.T) (before, after tutorial.Page) {
	t.Helper()
	optional, err := tutorial.ReadSection(tutorialPage, "3. Add two hosts (optional)")
	if err != nil {
		t.Fatal(err)
	}
	page := readTutorial(t)
	first := slices.IndexFunc(page.Steps, func(step tutorial.Step) bool { return step.Line == optional.Steps[0].Line })
	before, after = page, page
	before.Steps, after.Steps = page.Steps[:first], page.Steps[first+len(optional.Steps):]
	return before, after
}

// awaitMissingConfigMap checks that the old pod runs until the new pod's ConfigMap exists, and that picket status says what to do.
func (r *reader) awaitMissingConfigMap(t *testing.T) {
	t.Helper()
	r.expect(t, firstHost, `picket protect --off >/dev/null
		picket create daemonset hello --dry-run=client -o yaml --stop-timeout=1 -e GREETING=Hello busybox:1.35 sh -c 'echo $GREETING; sleep infinity' >hello.yaml
		picket check hello.yaml && picket apply -f hello.yaml --wait`,
		"...\nhello.yaml\n  daemonset/default/hello\n    would run on host-01\n...\n12:00:00 hello runs revision 1 on 1 of 1 host (1s)\n")
	r.expect(t, firstHost, `sed -i 's/value: Hello/valueFrom: {configMapKeyRef: {name: hello, key: greeting}}/' hello.yaml
		picket apply -f hello.yaml && picket wait --for=condition=RolloutBlocked ds/hello --timeout=2m && ! picket status`, `...
default     hello       1         0            1           Blocked
...
Problems and suggested commands:
default/hello on host-01, just now: pod hello-8h9jh runs an older revision: the new pod cannot be created: CreateContainerConfigError: configmap "hello" not found
    picket create configmap hello --from-literal=KEY=VALUE  # or apply its manifest
...
`)
	r.expect(t, firstHost, "picket create configmap hello --from-literal=greeting='Hello again' && picket rollout status ds/hello",
		"configmap/hello created\ndaemon set \"hello\" successfully rolled out\n")
	r.hosts["host-01"].Until(t, "picket logs ds/hello | grep 'Hello again' && picket status")
}

// reader follows a tutorial. It replaces the word TOKEN with the join token that an earlier step has printed.
type reader struct {
	hosts map[string]labtest.Container
	token string
	edit  *strings.Replacer // what the reader changes in the page; nil for nothing
}

// expect runs a script like a step of the tutorial, and compares its output in the same way.
func (r *reader) expect(t *testing.T, hosts []string, script, want string) {
	t.Helper()
	step := r.edited(tutorial.Step{Hosts: hosts, Script: script, Output: want})
	for _, output := range r.run(t, step) {
		if !step.Matches(output) {
			t.Fatalf("%s\nshould print\n%s\nbut prints\n%s", step.Script, step.Output, output)
		}
	}
}

func (r *reader) edited(step tutorial.Step) tutorial.Step {
	if r.edit != nil {
		step.Script, step.Output = r.edit.Replace(step.Script), r.edit.Replace(step.Output)
	}
	return step
}

// followPage runs all steps of a page, compares their output, and calls after for each.
func (r *reader) followPage(t *testing.T, page tutorial.Page, after func(tutorial.Step)) {
	t.Helper()
	changed := map[int]string{}
	for i, step := range page.Steps {
		step = r.edited(step)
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
