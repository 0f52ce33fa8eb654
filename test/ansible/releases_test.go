//go:build ansible

package ansible

import (
	"fmt"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// This collection installs each release, deploys to it, reports its failure, and uninstalls it.
func TestEarlierReleases(t *testing.T) {
	besideOthers(t)
	releases := labtest.SampleOf(labtest.Releases(t))
	for _, r := range releases {
		labtest.Release(t, r.Name) // the controller has no network, and keeps no build
	}
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, len(releases))
	machines := f.machines
	f.shell("rm prod/manifests/disk-report.yaml")
	for i, r := range releases {
		t.Log("release", r.Name)
		f.machines = machines[i : i+1] // a fleet of its own
		f.shell(fmt.Sprintf("mkdir %[1]s && ln -s %[2]s %[1]s/bin && git -C picket archive %[1]s systemd | tar -xC %[1]s", r.Name, labtest.Release(t, r.Name)))
		f.write("inventory.yml", fmt.Sprintf("picket:\n  hosts: {"+machines[i].Name+": {ansible_host: %s}}\n  vars: {picket_programs: ~/%s, picket_pki_dir: ~/%[2]s/pki, "+
			"picket_command: ~/bin/picket, picket_manifests: ~/prod/manifests}\n", f.machines[0].Address, r.Name))
		f.shell("cp picket/configs/examples/hello.yaml prod/manifests")
		if r.Level == 0 { // it cannot configure a container's cgroup on these machines
			f.shell("echo '      nodeSelector: {no-such: host}' >>prod/manifests/hello.yaml")
		}
		f.play("site", noSettling)
		f.machines[0].Eventually("picket rollout status daemonset/hello --timeout=1s")

		f.write("prod/manifests/crash.yaml", crashing)
		f.matchOutput(f.failSite("default/crash", onlyManifests, impatient, "--diff"), "Files to copy: crash.yaml")
		f.shell("rm prod/manifests/crash.yaml")
		if r.Level >= 7 { // it has pruning and reboots
			f.matchOutput(f.push(prune), "default/crash was pruned")
			f.write("reboot.yml", "[{hosts: picket, gather_facts: false, tasks: [{picketd.picket.reboot: {hosts: ["+machines[i].Name+"], if_required: true}}]}]")
			f.matchOutput(f.shell("ansible-playbook -i inventory.yml reboot.yml"), "ok=1 +changed=0")
		}
		if r.Level > 0 { // it has picketd uninstall
			f.uninstall()
		}
	}
}
