//go:build ansible

package ansible

import (
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// Only the controller resolves the names of the hosts, and their configuration has a vaulted value.
func TestNamesFromTheSSHConfiguration(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 2)
	f.write("ssh-config", "Host host-01\nHostName 10.0.0.1\nHost host-02\nHostName 10.0.0.2\n")
	f.write("inventory.yml", `
picket:
  hosts: {host-01: , host-02: }
  vars:
    ansible_ssh_common_args: -F ssh-config
    picket_package: ~/prod/picket_*.deb
    picket_pki_dir: ~/prod/pki
    picket_manifests: ~/prod/manifests
    picket_labels: {owner: "{{ owner }}"}`)
	const vault = "--vault-password-file=vault-password"
	f.shell("mkdir group_vars && echo key >vault-password && ansible-vault encrypt_string " + vault + " --name=owner ana >group_vars/all.yml")
	f.failSite("not in the fleet yet.*NotJoined.*host-0.*picket_address", vault, "--extra-vars=picket_patience=15")

	f.play("site", vault, noSettling, "--extra-vars", `{picket_address: "10.0.0.{{ inventory_hostname[-1] }}"}`)
	if got := f.picket("get", "nodes", "-l", "owner=ana", "-o", "name"); got != "node/host-01\nnode/host-02\n" {
		t.Errorf("the vaulted label is on %q", got)
	}
}
