//go:build packages

package packaging

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
	"github.com/picketd/picket/test/tutorial"
)

const readme = "../README.md"

// A reader installs a new fleet and tries a bad change, with only the commands of the README.
func TestReadme(t *testing.T) {
	t.Parallel()
	page, err := tutorial.ReadSection(readme, "Try a bad change")
	if err != nil {
		t.Fatal(err)
	}
	for _, names := range [][]string{{"host-01"}, {"host-01", "host-02", "host-03"}} {
		t.Run(fmt.Sprint("hosts=", len(names)), func(t *testing.T) {
			t.Parallel()
			site, r := newSite(t, onlyIPv4), reader{hosts: map[string]labtest.Container{}}
			for i, name := range names {
				r.hosts[name] = site.newHost(t, i+1)
			}
			if len(names) == 1 {
				r.edit = strings.NewReplacer("host-02", "host-01", "3 of 3 hosts", "1 of 1 host") // the only host is the canary
			}
			r.install(t, names)
			r.followPage(t, page, func(tutorial.Step) {})

			door := r.hosts["host-01"]
			door.Until(t, fmt.Sprintf(`[ "$(picket logs -l app=clock --tail=1 | grep -c ' UTC ')" = %d ]`, len(names)))
			const created = `.metadata.creationTimestamp}'`
			changedAt := strings.TrimSpace(door.Run(t, `picket get controllerrevisions -l app=clock -o jsonpath='{.items[?(@.revision==2)]`+created))
			pods := strings.Fields(door.Run(t, `picket get pods -l app=clock -o jsonpath='{.items[*]`+created))
			replaced := slices.DeleteFunc(pods, func(createdAt string) bool { return createdAt <= changedAt })
			if changedAt == "" || len(replaced) != 1 {
				t.Errorf("only the canary's pod should be newer than the change at %s, but pods were created at %v", changedAt, replaced)
			}
		})
	}
}

// install runs each command of the README's section Install on the hosts that its comment selects.
func (r *reader) install(t *testing.T, names []string) {
	t.Helper()
	block, err := recipes.Block(readme, "apt install")
	if err != nil {
		t.Fatal(err)
	}
	selections := map[string][]string{"on every host": names, "on the first host": names[:1], "on each other host": names[1:]}
	for line := range strings.SplitSeq(block, "\n") {
		_, comment, _ := strings.Cut(line, "# ")
		where, _, _ := strings.Cut(comment, ";")
		hosts, ok := selections[where]
		if !ok {
			t.Fatalf("the README does not say where to run: %s", line)
		}
		if len(hosts) > 0 {
			r.run(t, tutorial.Step{Hosts: hosts, Script: line, Output: "...\n"})
		}
	}
}
