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
	theft           = "../../docs/theft.md"
	recovery        = "../../docs/recovery.md"
	usersDoc        = "../../docs/users.md"
	backupsDoc      = "../../docs/design/backups.md"
	hostsDoc        = "../../docs/hosts.md"
	certificatesDoc = "../../docs/certificates.md"
	proceduresDoc   = "../../docs/design/certificates-procedures.md"
)

// place identifies a section of a page.
type place struct{ page, heading string }

// recipe is the test of some sections. It has to run every command that they have.
type recipe struct {
	sections []place
	test     func(*reader)
}

var recipes = []recipe{
	{[]place{{theft, "The CA key is stolen"}, {certificatesDoc, "Replace the CA"}}, stolenAuthority},
	{[]place{{proceduresDoc, "Replace a lost CA key"}}, lostAuthority},
	{[]place{{theft, "An attacker had admin access"}}, stolenAdmin},
	{[]place{{proceduresDoc, "Rebuild a lost fleet"}, {recovery, "Rebuild with Ansible"}}, allHostsLost},
	{[]place{{proceduresDoc, "Replace a stolen renewal key"}}, stolenRenewalKey},
	{[]place{{theft, "A host or door is compromised"}}, stolenHost},
	{[]place{{theft, "A gossip key is stolen"}}, replaceGossipKeys},
	{[]place{
		{theft, "A kubeconfig is stolen"}, {security, "Security model"}, {security, "Report a vulnerability"}, {security, "Who is trusted"},
	}, stolenKubeconfig},
	{[]place{
		{recovery, "Take a backup"},
		{recovery, "Restore a backup"},
		{backupsDoc, "Compare an object with a backup"},
		{backupsDoc, "Read the Secrets of a backup"},
	}, backUpAndRestore},
	{[]place{{certificatesDoc, "Issue a new host certificate"}, {recovery, "A host is permanently lost"}}, lostHost},
	{[]place{{hostsDoc, "Remove a host"}}, removeHost},
}

// quickStartRecipes run on a fleet from picket init and picket join.
var quickStartRecipes = []recipe{
	{[]place{{recovery, "Replace a failed disk"}, {recovery, "Recover missing data"}, {recovery, "Restore a snapshot"}}, rebuiltDoor},
	{[]place{{recovery, "The only door is lost"}, {usersDoc, "Renew a kubeconfig"}}, lostDoor},
	{[]place{{backupsDoc, "Create a new CA"}, {hostsDoc, "Reset a host"}}, lostDoorAndAuthority},
	{[]place{{recovery, "All hosts are lost"}}, rebuiltFleet},
	{taskSections, commonTasks},
}

// setupSections show how to set up a fleet, to maintain it or to diagnose it. They are not about theft or loss, so they need no recipe.
var setupSections = []place{
	{security, "What is exposed without credentials"}, // TestRealOrdinaryHosts runs its rule for ufw
	{recovery, "Daily backups"},
	{certificatesDoc, "Create a fleet"},
	{certificatesDoc, "Turn on automatic renewal"},
	{proceduresDoc, "Enable join tokens"},
	{certificatesDoc, "Automatic renewal"},
	{certificatesDoc, "Rotate the gossip key"},
	{certificatesDoc, "Automatic delivery"},
	{certificatesDoc, "Revocation"},
	{certificatesDoc, "Certificate errors"},
	{certificatesDoc, "A client cannot connect"},
	{certificatesDoc, "A certificate expires"},
	{certificatesDoc, "picketd cannot use the new files"},
	{certificatesDoc, "Hosts reject each other"},
	{certificatesDoc, "A clock is wrong"},
}

// A page cannot gain a section with commands that no test runs. TestRealRecipes fails for a new command in a known section.
func TestEverySectionHasATest(t *testing.T) {
	for _, page := range []string{security, theft, recovery, backupsDoc, certificatesDoc, proceduresDoc, tasksPage} {
		sections, err := ReadPage(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range sections {
			tested := slices.ContainsFunc(slices.Concat(recipes, quickStartRecipes), func(r recipe) bool { return slices.Contains(r.sections, place{page, s.Heading}) })
			if len(s.Commands) > 0 && !tested && !slices.Contains(slices.Concat(setupSections, oneDaemonSections), place{page, s.Heading}) {
				t.Errorf("%s: no test runs the commands of %q: %q", page, s.Heading, s.Commands)
			}
		}
	}
}

func TestRealRecipes(t *testing.T) {
	var wg sync.WaitGroup
	for i, recipe := range slices.Concat(quickStartRecipes, recipes) {
		wg.Go(func() {
			run := recipe.run
			if i < len(quickStartRecipes) {
				run = recipe.runOnQuickStart
			}
			t.Run(recipe.sections[0].heading, run)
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
	r.checkAllUsed()
}

func (r *reader) checkAllUsed() {
	t := r.t
	for _, p := range r.recipe.sections {
		sections, err := ReadPage(p.page)
		r.must(err)
		i := slices.IndexFunc(sections, func(s Section) bool { return s.Heading == p.heading })
		if i < 0 {
			t.Fatalf("%s has no heading %q", p.page, p.heading)
		}
		for _, command := range sections[i].Commands {
			if !r.used[usage(p.page, p.heading, command)] {
				t.Errorf("%s, %q: the test does not run %s", p.page, p.heading, command)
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
	first := r.recipe.sections[0]
	return r.printedIn(first.page, first.heading, text)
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
