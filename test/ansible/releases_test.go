//go:build ansible

package ansible

import (
	"fmt"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// useRelease makes an inventory in which the fleet's machines get the programs of a release.
func (f *fleet) useRelease(release string) {
	f.t.Helper()
	f.shell(fmt.Sprintf("mkdir %[1]s && ln -s %[2]s %[1]s/bin && git -C picket archive %[1]s systemd | tar -xC %[1]s", release, labtest.Release(f.t, release)))
	f.shell("rm prod/manifests/disk-report.yaml")

	inventory := "picket:\n  hosts:\n"
	for _, m := range f.machines {
		inventory += fmt.Sprintf("    %s: {ansible_host: %s}\n", m.Name, m.Address)
	}
	inventory += "  vars: {picket_programs: ~/" + release + ", picket_pki_dir: ~/prod/pki, picket_command: ~/bin/picket, picket_manifests: ~/prod/manifests}\n"
	f.write("inventory.yml", inventory)
}

// This collection installs the last release, deploys to it, reports its failure, and uninstalls it.
func TestLastRelease(t *testing.T) {
	besideOthers(t)
	releases := labtest.Releases(t)
	last := releases[len(releases)-1].Name
	labtest.Release(t, last) // the controller has no network, and keeps no build
	if !labtest.OnController(t) {
		return
	}

	f := newFleet(t, 1)
	f.useRelease(last)
	f.play("site", noSettling)
	f.machines[0].Eventually("picket rollout status daemonset/hello --timeout=1s")

	f.write("prod/manifests/crash.yaml", crashing)
	f.matchOutput(f.failSite("default/crash", onlyManifests, impatient, "--diff"), "Files to copy: crash.yaml")
	f.shell("rm prod/manifests/crash.yaml")
	f.matchOutput(f.push(prune), "default/crash was pruned")

	f.write("reboot.yml", "[{hosts: picket, gather_facts: false, tasks: [{picketd.picket.reboot: {hosts: [host-01], if_required: true}}]}]")
	f.matchOutput(f.shell("ansible-playbook -i inventory.yml reboot.yml"), "ok=1 +changed=0")
	f.uninstall()
}

// Release 1.2.0 is installed with its own collection. The playbook upgrade is first limited to one host, which cannot succeed.
func TestUpgradeInOneGo(t *testing.T) {
	besideOthers(t)
	const release = "5f080406"
	labtest.Release(t, release)
	if !labtest.OnController(t) {
		return
	}

	f := newFleet(t, 3)
	f.useRelease(release)
	f.shell("mkdir -p own/ansible_collections/picketd/picket")
	f.shell("git -C picket archive " + release + ":deploy/ansible | tar -xC own/ansible_collections/picketd/picket")
	f.shell("ANSIBLE_COLLECTIONS_PATH=own ansible-playbook -i inventory.yml picketd.picket.site -e picket_command=~/" + release + "/bin/picket " + twoDoors + " " + noSettling)
	f.machines[0].Eventually("picket rollout status daemonset/hello --timeout=1s")
	before := f.containers()

	const thisSource = "--extra-vars=picket_programs=~/picket"
	out, err := f.try("upgrade", thisSource, "--extra-vars=picket_patience=5", "--limit=host-02")
	if err == nil {
		t.Errorf("the upgrade of one host has succeeded:\n%s", out)
	}
	f.matchOutput(out, "UpgradeIncomplete", "host-01", "host-03")

	f.play("upgrade", thisSource)
	for _, m := range f.machines {
		m.Eventually("picket status")
	}
	if now := f.containers(); now != before {
		t.Errorf("after the upgrade other containers run:\n%s\nbefore:\n%s", now, before)
	}
	if out := f.play("upgrade", thisSource); f.changed(out) {
		t.Errorf("a second run changes something:\n%s", out)
	}
}
