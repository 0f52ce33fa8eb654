//go:build realhost

package recipes

import (
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	security        = "../../SECURITY.md"
	recovery        = "../../docs/recovery.md"
	hostsDoc        = "../../docs/hosts.md"
	certificatesDoc = "../../docs/certificates.md"
)

// recipe is the test of some sections of a page. It has to run every command that they have.
type recipe struct {
	page     string
	headings []string
	test     func(*reader)
}

var recipes = []recipe{
	{security, []string{"5. The authority's key"}, stolenAuthority},
	{recovery, []string{"The authority's key is lost"}, lostAuthority},
	{security, []string{"4. Somebody was admin"}, stolenAdmin},
	{recovery, []string{"All hosts are lost"}, allHostsLost},
	{security, []string{"6. The key that renews certificates"}, stolenRenewalKey},
	{security, []string{"2. A host"}, stolenHost},
	{security, []string{"1. Gossip keys"}, replaceGossipKeys},
	{security, []string{"3. A kubeconfig", "Security", "Report a fault", "Who is trusted with what"}, stolenKubeconfig},
	{recovery, []string{"Take a backup", "Restore", "The file"}, backUpAndRestore},
	{recovery, []string{"A disk is dead", "A host is lost for good"}, lostHost},
	{hostsDoc, []string{"Remove a host"}, removeHost},
}

// A page cannot gain a section with commands that no test runs. TestRealRecipes fails for a new command in a known section.
func TestEverySectionHasATest(t *testing.T) {
	for _, page := range []string{security, recovery} {
		sections, err := ReadPage(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range sections {
			tested := slices.ContainsFunc(recipes, func(r recipe) bool { return r.page == page && slices.Contains(r.headings, s.Heading) })
			if len(s.Commands) > 0 && !tested {
				t.Errorf("%s: no test runs the commands of %q: %q", page, s.Heading, s.Commands)
			}
		}
	}
}

// fleetsAtOnce is higher than the number of processors of a small machine, because the tests mostly wait.
const fleetsAtOnce = 4

func TestRealRecipes(t *testing.T) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, fleetsAtOnce)
	for _, recipe := range recipes {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			t.Run(recipe.headings[0], recipe.run)
		})
	}
	wg.Wait()
}

func (c recipe) run(t *testing.T) {
	r := &reader{fleet: newFleet(t), recipe: c, used: map[string]bool{}}
	r.create()
	r.deploy()
	c.test(r)
	r.checkRoles()
	sections, err := ReadPage(c.page)
	r.must(err)
	for _, s := range sections {
		for _, command := range s.Commands {
			if slices.Contains(c.headings, s.Heading) && !r.used[usage(c.page, s.Heading, command)] {
				t.Errorf("%s, %q: the test does not run %s", c.page, s.Heading, command)
			}
		}
	}
}

// reader follows a recipe on a fleet.
type reader struct {
	*fleet
	recipe recipe
	used   map[string]bool // by usage
}

// usage identifies a command, whatever its comment.
func usage(page, heading, command string) string {
	command, _, _ = strings.Cut(command, " # ")
	return page + "#" + heading + "#" + strings.TrimSpace(command)
}

// printed returns the command of the recipe's first section that contains a text.
func (r *reader) printed(text string) string {
	r.t.Helper()
	return r.printedIn(r.recipe.page, r.recipe.headings[0], text)
}

// printedIn returns the command of any section that contains a text.
func (r *reader) printedIn(page, heading, text string) string {
	r.t.Helper()
	command, err := Command(page, heading, text)
	r.must(err)
	r.used[usage(page, heading, command)] = true
	return r.addressed(command)
}

// suggested returns the commands in the output of picket that contain a text.
func suggested(output, text string) (commands []string) {
	for line := range strings.Lines(output) {
		if strings.HasPrefix(line, "  picket ") && strings.Contains(line, text) {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	return commands
}
