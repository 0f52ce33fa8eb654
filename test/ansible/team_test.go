//go:build ansible

package ansible

import (
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

// These are all playbooks, with the arguments with which they would change a host or use the keys.
var (
	playbooksWithKeys = [][]string{
		{"site", "--extra-vars=picket_taints=changed:PreferNoSchedule"},
		{"rotate_certificates"},
		{"rotate_gossip"},
		{"rotate_authority"},
		{"kubeconfig", "--extra-vars=picket_user=ana"},
	}
	playbooksWithoutKeys = [][]string{
		{"upgrade", "--extra-vars=picket_programs=~/picket"},
		{"reboot"},
		{"remove_host", "--extra-vars=picket_remove=host-03"},
		{"uninstall", "--extra-vars=picket_uninstall=true"},
	}
)

// Several people manage one fleet, each with a copy of the keys. host-03 is new at first.
func TestSecondController(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 3)
	f.play("site", twoDoors, "--limit=host-01,host-02", noSettling)
	f.shell("cp -a prod/pki stale && bin/picket pki init --dir=foreign --cluster=prod")
	f.play("rotate_gossip", "--limit=host-01,host-02")

	f.checkRefusals()
	f.checkCopyOfTheKeys()
	f.checkMaintenanceWithoutKeys()
	f.checkHostThatMissedAKey()
	f.checkInterruptedRotations()
	f.checkLostKeys()
}

// files returns the files of picket on all machines with their times, and the processes of picketd.
func (f *fleet) files() string {
	f.t.Helper()
	var all strings.Builder
	for _, m := range f.machines {
		all.WriteString(m.Run(`find /etc/picket /etc/systemd/system /usr/bin/picket* /usr/local/bin /var/cache/picket* -printf '%p %T@\n' 2>&1 | sort; pidof picketd; true`))
	}
	return all.String()
}

func (f *fleet) checkRefusals() {
	before, keys := f.files(), f.shell("cat stale/gossip.keys stale/ca.crt foreign/gossip.keys foreign/ca.crt")
	for directory, message := range map[string]string{"missing": "has no CA", "stale": "is stale: the gossip keys", "foreign": "belongs to another fleet"} {
		playbooks := playbooksWithKeys
		if directory == "foreign" {
			playbooks = slices.Concat(playbooksWithKeys, playbooksWithoutKeys)
		}
		for _, playbook := range playbooks {
			for _, limit := range []string{"all", "host-03"} {
				out, err := f.try(playbook[0], append(playbook[1:], "--limit="+limit, "--extra-vars=picket_pki_dir=~/"+directory)...)
				if err == nil || !strings.Contains(out, message) {
					f.t.Errorf("%s with a %s directory and --limit=%s must fail with %q: %v\n%s", playbook[0], directory, limit, message, err, out)
				}
			}
		}
	}
	f.shell("mkdir host_vars && echo 'picket_pki_dir: ~/missing' >host_vars/host-03")
	f.failSite("picket_pki_dir differs between")
	f.shell("rm -r host_vars")
	f.failSite("set picket_fleet: prod", "--extra-vars=picket_fleet=staging")
	f.failSite("set picket_fleet: prod", onlyManifests, "--extra-vars=picket_fleet=staging")

	f.machines[0].Run("mv /root/.ssh /root/ssh") // the next host must answer
	f.failSite("has no CA", "--limit=host-03", "--extra-vars=picket_pki_dir=~/missing ansible_ssh_args=-oControlPath=none")
	f.shell("mv host-01/root/root/ssh host-01/root/root/.ssh")

	if now := f.files(); now != before {
		f.t.Errorf("the files were:\n%s\nand are:\n%s", before, now)
	}
	if f.shell("test ! -e missing && cat stale/gossip.keys stale/ca.crt foreign/gossip.keys foreign/ca.crt") != keys {
		f.t.Error("a refused playbook has changed the keys on the controller")
	}
}

// checkCopyOfTheKeys lets a colleague add a host and replace all certificates. The first directory must neither undo nor repeat that.
func (f *fleet) checkCopyOfTheKeys() {
	const colleague = "--extra-vars=picket_pki_dir=~/colleague"
	f.shell("cp -a prod/pki colleague")
	f.play("site", colleague, noSettling, "--limit=host-03", twoDoors)
	f.play("rotate_certificates", colleague)
	before := f.files()
	if out := f.play("site", twoDoors); f.changed(out) || f.files() != before {
		f.t.Errorf("a directory with older certificates changes the hosts:\n%s", out)
	}
}

// checkMaintenanceWithoutKeys runs the playbooks that write no keys. They must not make a stale directory look current.
func (f *fleet) checkMaintenanceWithoutKeys() {
	f.shell("cp -a prod/pki vaulted && echo key >vault-password && ansible-vault encrypt --vault-password-file=vault-password vaulted/ca.key vaulted/gossip.keys")
	f.failSite("encrypted with Ansible Vault.*ca.key, gossip.keys", "--extra-vars=picket_pki_dir=~/vaulted")

	for _, directory := range []string{"missing", "stale", "vaulted"} {
		keys := "--extra-vars=picket_pki_dir=~/" + directory
		f.play("upgrade", keys, "--limit=host-03")
		f.play("reboot", keys, "--check")
	}
	const noKeys = "--extra-vars=picket_pki_dir=~/missing"
	f.play("uninstall", noKeys, "--check")
	f.play("remove_host", noKeys, "--check", "--extra-vars=picket_remove=host-03")
	f.failSite("is stale", "--extra-vars=picket_pki_dir=~/stale")
	f.shell("test ! -e missing")
}

// checkHostThatMissedAKey changes the keys by hand while host-03 is left out. A host that is behind does not make the directory stale.
func (f *fleet) checkHostThatMissedAKey() {
	f.shell("bin/picket pki gossip-key --dir=prod/pki")
	f.play("site", twoDoors, noSettling, "--limit=host-01,host-02", "--extra-vars=picket_wait=false")
	f.play("site", twoDoors, noSettling)
	f.shell("for host in host-0?; do cmp prod/pki/gossip.keys $host/root/etc/picket/pki/gossip.keys; done")
	f.failSite("is stale", "--extra-vars=picket_pki_dir=~/colleague")
}

// checkInterruptedRotations leaves the directory as a rotation of release 1.2.0 does that ends before it has copied a step to the hosts.
// That release keeps no record of earlier keys. A copy from before the step must still be refused.
func (f *fleet) checkInterruptedRotations() {
	f.shell("bin/picket pki gossip-key --dir=prod/pki --drop && sed -i 's/made on .*/made on 2020-01-01/' prod/pki/gossip.keys")
	f.play("site", twoDoors, noSettling)
	const newestKey = `$(sed -n 's/^# \(.*\), made on.*/\1/p' prod/pki/gossip.keys | tail -n 1)`
	for _, step := range []string{"", "--switch=" + newestKey, "--drop"} {
		f.shell("rm -rf prod/pki/ansible.seen before && cp -a prod/pki before")
		f.shell("bin/picket pki gossip-key --dir=prod/pki " + step)
		f.shell("for host in prod/pki/hosts/*; do cp prod/pki/gossip.keys $host; done")
		f.play("site", twoDoors, noSettling)
		f.shell("for host in host-0?; do cmp prod/pki/gossip.keys $host/root/etc/picket/pki/gossip.keys; done")
		f.failSite("is stale", "--extra-vars=picket_pki_dir=~/before")
	}

	f.play("rotate_authority")
	f.shell("bin/picket pki rotate-ca --dir=prod/pki --hosts-done=hosts --forget-unknown && rm prod/pki/ansible.seen")
	f.shell("for host in prod/pki/hosts/*; do cp prod/pki/ca.crt $host; done")
	f.play("site", twoDoors, noSettling)
	f.shell("for host in host-0?; do cmp prod/pki/ca.crt $host/root/etc/picket/pki/ca.crt; done")
}

// checkLostKeys follows the manual. Then it moves a host to another fleet.
func (f *fleet) checkLostKeys() {
	recipe, err := recipes.Block("../../docs/design/certificates-procedures.md", "picket pki init --dir=next")
	if err != nil {
		f.t.Fatal(err)
	}
	before := f.containers()
	f.shell("rm -r prod/pki && cd host-01/root/etc/picket/pki && cp ca.crt gossip.keys ~ && cd && " + recipe + "\nmv next prod/pki")
	f.shell(printedOn(f.t, designPage, "ansible-playbook -i inventory.yml picketd.picket.rotate_authority")[0])
	f.shell("for host in host-0?; do cmp prod/pki/ca.crt $host/root/etc/picket/pki/ca.crt; done")
	f.checkRoles()
	if f.containers() != before {
		f.t.Error("the new CA has restarted a container")
	}

	const move = "--extra-vars=picket_pki_dir=~/foreign picket_overwrite_keys=true picket_wait=false"
	f.failSite("belongs to another fleet", "--limit=host-03", move) // the other hosts of the inventory still count
	f.write("other.yml", "picket: {hosts: {host-03: {ansible_host: 10.0.0.3}}, vars: {picket_package: ~/prod/picket_*.deb, picket_fleet: prod}}")
	f.shell("ansible-playbook -i other.yml picketd.picket.site '" + move + "'")
	f.shell("cmp foreign/ca.crt host-03/root/etc/picket/pki/ca.crt")
	f.failSite("of host-03 are not those in picket_pki_dir", twoDoors)
}
