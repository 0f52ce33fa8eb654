//go:build ansible

package ansible

import (
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// The everyday use of the collection: one run installs a fleet, and a later run pushes an edited manifest to all hosts. That works on a
// controller without keys, on which site does nothing.
func TestInstallAndPush(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 3)
	f.lint()
	allPodsPrint := func(greeting string) {
		t.Helper()
		f.machines[0].Eventually(`[ "$(picket logs -l app=hello --tail=1 | grep -c '^` + greeting + ` from host-')" = 3 ]`)
	}

	// Before a fleet exists, the error names the missing step. A list of doors would not help.
	f.failSite("host-01 has not run picket init", "--extra-vars=picket_pki_dir=")
	f.failSite("host-01 is not in a fleet yet. First run the playbook site without --tags", "--tags=picket_manifests")

	f.play("site", twoDoors, noSettling)
	f.checkRoles()
	allPodsPrint("Hello")
	f.checkPaths()

	const noKeys = "--extra-vars=picket_pki_dir=~/colleague"
	f.failSite(`colleague\) has no CA`, noKeys)

	f.write("prod/manifests/hello.yaml", strings.Replace(f.shell("cat prod/manifests/hello.yaml"), "Hello from", "Goodbye from", 1))
	f.write("prod/manifests/conf.yaml.j2", levelConfig)
	f.write("prod/manifests/login.yaml", secretManifest("login", "hunter2"))
	f.write("vars.yml", "level: hunter2")
	f.shell("echo key >vault-password && ansible-vault encrypt --vault-password-file=vault-password vars.yml prod/manifests/login.yaml")

	// With the inventory of the manual, the diff has no vaulted value.
	pushed := f.push(noKeys, "--diff", "--vault-password-file=vault-password", "--extra-vars=@vars.yml")
	f.matchOutput(pushed, "default/hello will restart on 3 hosts", "secret/default/login will be created", `LEVEL: '\*\*\*`)
	f.refuseOutput(pushed, "hunter2")
	f.shell("rm prod/manifests/conf.yaml.j2 prod/manifests/login.yaml")
	allPodsPrint("Goodbye")

	// A host that is down does not keep the run from the others.
	f.write("down.yml", "picket: {hosts: {host-04: {ansible_host: "+labtest.ControllerAddress+"}}}") // which has no sshd
	out, _ := f.try("site", twoDoors, "--inventory=down.yml")
	f.matchOutput(out, "host-04.*UNREACHABLE", "picket status finds no problem")
	out, _ = f.try("site", "--check", "--inventory=down.yml")
	f.matchOutput(out, "Wait for the rollouts")
	f.refuseOutput(out, "FAILED")

	// Without facts, the role notices that host only after it has examined the others, and must ask one of them again.
	f.write("own.yml", "[{hosts: picket, gather_facts: false, become: true, roles: [picketd.picket.picket]}]")
	out = f.shell("ansible-playbook -i inventory.yml -i down.yml own.yml --check || true")
	f.matchOutput(out, "Ask another host about the fleet", "Wait for the rollouts")
	f.refuseOutput(out, "FAILED")
}
