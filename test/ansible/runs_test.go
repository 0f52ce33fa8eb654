//go:build ansible

package ansible

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// run is one way to call the collection, in a fleet of four hosts. The first two are the doors.
type run struct {
	entry    string // how the playbook calls the role
	layout   string // where picket_manifests is set
	names    string // "facts" if the inventory does not have the names of the fleet
	limit    string // the numbers of the hosts, "" for all
	when     string // the same
	tags     string
	serial   int
	order    string
	strategy string
	hostOff  bool // the last one
}

// The values of run.entry.
const (
	ourSite      = "picketd.picket.site"
	importedSite = "import_playbook"
	inRoles      = "roles"
	importedRole = "import_role"
	includedRole = "include_role"
)

// The values of run.layout.
const (
	inInventory     = "inventory/hosts.yml"
	besideInventory = "inventory/group_vars/picket.yml"
	besidePlaybook  = "group_vars/picket.yml"
	onPlainHosts    = "inventory/group_vars/plain.yml"
)

const (
	skipManifests = "--skip-tags=picket_manifests"
	otherTag      = "--tags=nginx"
)

// reportedRuns have once failed, or have deployed nothing in silence. The first one installs the fleet.
var reportedRuns = []run{
	{entry: inRoles, strategy: "free"},
	{entry: importedSite, layout: besidePlaybook},
	{entry: inRoles, when: "234"},
	{entry: ourSite, tags: onlyManifests, names: "facts"},
	{entry: ourSite, tags: onlyManifests, limit: "3"},
	{entry: importedRole, tags: onlyManifests, serial: 1, order: "reverse_inventory"},
	{entry: ourSite, tags: onlyManifests, hostOff: true},
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func drawRun(r *rand.Rand) run {
	drawn := run{
		entry:   pick(r, ourSite, importedSite, inRoles, importedRole, includedRole),
		layout:  pick(r, inInventory, inInventory, besideInventory, besideInventory, besidePlaybook, onPlainHosts),
		names:   pick(r, "", "", "facts"),
		limit:   pick(r, "", "", "", "12", "23", "34"),
		tags:    pick(r, "", "", "", onlyManifests, onlyManifests, onlyManifests, skipManifests, otherTag),
		hostOff: pick(r, false, false, false, true),
	}
	if drawn.entry != ourSite {
		drawn.when = pick(r, "", "", "234", "13", "34")
	}
	if drawn.isOwnPlay() {
		drawn.serial = pick(r, 0, 0, 1, 3)
		drawn.order = pick(r, "", "reverse_inventory")
		drawn.strategy = pick(r, "", "", "free", "host_pinned")
	}
	hasRunningHost := drawn.runsOn("1") || drawn.runsOn("2") || drawn.runsOn("3")
	if !hasRunningHost {
		return drawRun(r)
	}
	return drawn
}

func (r run) isOwnPlay() bool { return r.entry != ourSite && r.entry != importedSite }

func (r run) isInLimit(host string) bool { return r.limit == "" || strings.Contains(r.limit, host) }

func (r run) runsOn(host string) bool {
	return r.isInLimit(host) && (r.when == "" || strings.Contains(r.when, host))
}

// deploys follows Ansible's rules for variables and tags, and the manual: the doors get the manifests.
func (r run) deploys() bool {
	doorsHaveVariable := r.layout != onPlainHosts && (r.layout != besidePlaybook || r.isOwnPlay())
	hasTag := r.tags == "" || r.tags == onlyManifests
	return doorsHaveVariable && hasTag && (r.runsOn("1") || r.runsOn("2"))
}

// mayMissAHost reports whether Ansible may connect to the host that is off, and so fail.
func (r run) mayMissAHost() bool {
	isPush := r.tags == onlyManifests && r.deploys()
	gathersFacts := r.isOwnPlay() && r.names != ""
	return r.hostOff && r.isInLimit("4") && (!isPush || gathersFacts)
}

// After exit code 0, the fleet runs what the files say, or a warning names what is missing.
func TestGeneratedRuns(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 4)
	f.write("ansible.cfg", "[defaults]\ninternal_poll_interval = 0.02\ninterpreter_python = /usr/bin/python3\ntimeout = 3\n")
	f.shell("rm prod/manifests/*")

	runs := slices.Clone(reportedRuns)
	random := rand.New(rand.NewPCG(simtest.Seed(t), 0))
	for range longtest.Size(8, 60) {
		runs = append(runs, drawRun(random))
	}
	for _, hostOff := range []bool{false, true} {
		if hostOff {
			labtest.Exec(t, "ip", "link", "set", "vb-host-04", "down")
			f.machines[0].Eventually("picket get node host-04 | grep NotReady")
		}
		for i, r := range runs {
			if r.hostOff == hostOff {
				f.checkRun(r, fmt.Sprint("version-", i))
			}
		}
	}
}

// silentHost matches the error for the last host if Ansible's timeout ends before that of SSH.
var silentHost = regexp.MustCompile(`4\]: FAILED! .*waiting for privilege escalation prompt`)

func (f *fleet) checkRun(r run, version string) {
	f.write("prod/manifests/web.yaml", strings.Replace(crashing, "exit 1", "echo "+version+"; trap exit TERM; sleep 1d & wait", 1))
	began := time.Now()
	output, err := f.command(ansiblePlaybook(), f.prepare(r)...).CombinedOutput()
	out := silentHost.ReplaceAllString(string(output), "UNREACHABLE")
	f.t.Logf("%+v: %v after %s", r, err, time.Since(began).Round(time.Second))

	hasOnlyMissedAHost := r.mayMissAHost() && strings.Contains(out, "UNREACHABLE") && !strings.Contains(out, "FAILED")
	if hasOnlyMissedAHost {
		return
	}
	if err != nil {
		f.t.Fatalf("the run has failed:\n%s", out)
	}
	f.refuseOutput(out, "Not in the fleet")
	if r.entry == importedSite && r.layout == besidePlaybook && r.tags != otherTag && r.runsOn("1") {
		f.matchOutput(out, "Warning: .*does not read .*group_vars.*picket_manifests")
	}
	if !r.deploys() {
		f.matchOutput(out, "Warning: .*(manifests|none of its tasks)")
		return
	}

	running := f.machines
	if r.hostOff {
		running = running[:3]
		f.matchOutput(out, "Warning: .*catch up.*host-04")
	}
	for _, m := range running {
		if commands := m.Run("pgrep --list-full --exact sh; true"); !strings.Contains(commands, version+";") {
			f.t.Errorf("%s runs %q, not %s:\n%s", m.Name, commands, version, out)
		}
	}
	if r.limit != "" || r.serial > 0 {
		f.matchOutput(out, "Warning: .*reaches all hosts.*canary")
	}
}

// prepare writes the inventory and the playbook of a run, and returns the arguments of ansible-playbook.
func (f *fleet) prepare(r run) (args []string) {
	prefix := "host-0"
	variables := "picket_package: ~/prod/picket_*.deb, picket_pki_dir: ~/prod/pki, picket_settle_seconds: 0, picket_patience: 30"
	if r.names == "facts" {
		prefix = "server"
		variables += `, picket_node: "{{ ansible_hostname }}"`
	}
	f.shell("rm -rf inventory group_vars && mkdir -p inventory/group_vars group_vars")
	const manifests = "picket_manifests: ~/prod/manifests"
	if layout := cmp.Or(r.layout, inInventory); layout == inInventory {
		variables += ", " + manifests
	} else {
		f.write(layout, manifests)
	}
	inventory := "picket:\n  vars: {" + variables + "}\n  hosts:\n"
	for i, m := range f.machines {
		inventory += fmt.Sprintf("    %s%d: {ansible_host: %s}\n", prefix, i+1, m.Address)
	}
	f.write(inInventory, inventory+fmt.Sprintf("picket_doors: {hosts: {%s1: , %[1]s2: }}\nplain: {hosts: {%[1]s3: , %[1]s4: }}", prefix))

	args = []string{"-i", inInventory, ourSite}
	if r.entry != ourSite {
		f.write("site.yml", r.playbook())
		args[2] = "site.yml"
	}
	if r.limit != "" {
		args = append(args, "--limit=~.*["+r.limit+"]$")
	}
	return append(args, strings.Fields(r.tags)...)
}

func (r run) playbook() string {
	when := fmt.Sprintf(`when: "inventory_hostname[-1] in '%s'"`, cmp.Or(r.when, "1234"))
	if r.entry == importedSite {
		return "[{import_playbook: picketd.picket.site, " + when + "}]"
	}
	call := fmt.Sprintf("tasks: [{%s: {name: picketd.picket.picket}, %s}]", r.entry, when)
	switch r.entry {
	case inRoles:
		call = "roles: [{role: picketd.picket.picket, " + when + "}]"
	case includedRole:
		call = strings.Replace(call, "when:", "tags: always, when:", 1) // which lets the tags of the run reach the role
	}
	return fmt.Sprintf("[{hosts: picket, become: true, gather_facts: %t, gather_subset: min, serial: %d, order: %s, strategy: %s, %s}]",
		r.names != "", r.serial, cmp.Or(r.order, "inventory"), cmp.Or(r.strategy, "linear"), call)
}
