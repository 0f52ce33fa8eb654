//go:build ansible

package ansible

import (
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const (
	// No door is in the group db.
	inventoryWithGroup = `
picket:
  hosts:
    host-01: {ansible_host: 10.0.0.1}
    host-02: {ansible_host: 10.0.0.2}
    host-03: {ansible_host: 10.0.0.3}
    host-04: {ansible_host: 10.0.0.4}
  vars: {picket_package: ~/prod/picket_*.deb, picket_pki_dir: ~/prod/pki, picket_manifests: ~/prod/manifests, picket_doors: [host-01, host-02]}
db:
  hosts: {host-03: , host-04: }`

	// webServer prints its argument and its file, and exits unless it knows the level.
	webServer = `echo "$0, $(cat /etc/web/web.conf)"
case $0 in *=info | *=debug | *=warn) ;; *) exit 78 ;; esac
trap exit TERM; sleep 1d & wait`
)

// The manual's way to give each group its values, as printed.
func TestValuesPerGroup(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 4)
	var web runtimetest.Image
	web.Config.Entrypoint = []string{"sh", "-c", webServer}
	f.serve(web, "registry.example", "web:1")
	f.write("inventory.yml", inventoryWithGroup)
	f.shell("rm prod/manifests/* && mkdir group_vars")
	for _, name := range []string{"group_vars/all.yml", "group_vars/db.yml", "prod/manifests/web.yaml.j2"} {
		f.write(name, strings.Join(printed(t, "# "+name), "\n"))
	}
	f.write("prod/manifests/defaults.yaml", protection)

	f.refuseOutput(f.play("site", noSettling), "differs between")
	f.expectLevels("info", "info", "debug", "debug")

	f.checkChangesOfOneGroup()
	f.checkHostThatChangesItsGroup()

	f.write("prod/manifests/conf.yaml.j2", strings.Replace(levelConfig, "level", "verbosity", 1))
	f.matchOutput(f.push("--check"), `Warning: .*conf\.yaml\.j2: verbosity differs between .* and the group db,`)

	// A template that may use the facts of other hosts makes a push connect to them, but one of them is off.
	f.write("prod/manifests/conf.yaml.j2", strings.Replace(levelConfig, "level", "ansible_facts.system", 1))
	labtest.Exec(t, "ip", "link", "set", "vb-host-04", "down")
	f.machines[0].Eventually("picket get node host-04 | grep NotReady")
	f.matchOutput(f.push(), "Warning: host-04 does not answer", "Warning: .*catch up.*host-04")

	// No host of that group can try a change.
	f.shell("rm prod/manifests/conf.yaml.j2 && sed -i s/warn/debug/ group_vars/db.yml")
	f.failSite("web-db|host-04", onlyManifests, "--extra-vars=picket_patience=5")
}

// expectLevels checks the argument and the file of the one pod that each host runs.
func (f *fleet) expectLevels(levels ...string) {
	f.t.Helper()
	for i, level := range levels {
		name := f.machines[i].Name
		got := f.machines[0].Run("picket logs $(picket get pods -o name --field-selector=spec.nodeName=" + name + ")")
		if want := "--verbosity=" + level + ", verbosity = " + level + "\n"; got != want {
			f.t.Errorf("the pod on %s prints %q, want %q", name, got, want)
		}
	}
}

// restartedHosts returns the hosts whose containers change during an action.
func (f *fleet) restartedHosts(action func()) (names []string) {
	f.t.Helper()
	var before []string
	for _, m := range f.machines {
		before = append(before, m.Containers())
	}
	action()
	for i, m := range f.machines {
		if m.Containers() != before[i] {
			names = append(names, m.Name)
		}
	}
	return names
}

func (f *fleet) checkChangesOfOneGroup() {
	var out string
	restarted := f.restartedHosts(func() {
		f.shell("sed -i s/debug/loud/ group_vars/db.yml")
		out = f.failSite("default/web-db.*RolledBack", onlyManifests, "--diff", "--extra-vars=picket_diff_templates=true")
	})
	// Either host can be the canary: a door prefers a host whose pod is available, and then its choice at the creation.
	if len(restarted) != 1 || !slices.Contains([]string{"host-03", "host-04"}, restarted[0]) {
		f.t.Fatalf("a bad value for the group db has restarted %s, want only one host of that group", restarted)
	}
	canary := restarted[0]
	f.matchOutput(out, "web-db will restart on 2 hosts, expected canary: "+canary, "default/web-db.*RolledBack.*on "+canary)
	f.matchOutput(out, `(?m)^\+ +- --verbosity=loud$`)
	f.refuseOutput(out, "web-other")

	restarted = f.restartedHosts(func() {
		f.shell("sed -i s/loud/warn/ group_vars/db.yml")
		f.push()
	})
	if !slices.Equal(restarted, []string{"host-03", "host-04"}) {
		f.t.Errorf("a good value for the group db has restarted %s", restarted)
	}
	f.expectLevels("info", "info", "warn", "warn")
}

func (f *fleet) checkHostThatChangesItsGroup() {
	f.write("inventory.yml", strings.Replace(inventoryWithGroup, "host-03: , ", "", 1))
	f.matchOutput(f.push(), `Warning: These hosts lack labels.*host-03 \(tier=other\)`)
	f.refuseOutput(f.play("site"), "lack labels")
	f.expectLevels("info", "info", "info", "warn")
}
