//go:build ansible

package ansible

import (
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Ansible's types for vaulted files and values differ between its releases. The controller is its own door here, without picketd.
func TestEveryFormOfVault(t *testing.T) {
	programs := labtest.Programs(t)
	if !runtimetest.Machine(t) {
		return
	}

	const vault = " --vault-password-file=vault-password "
	f := newPlanner(t, programs, groupedInventory, levelConfig)
	f.write("vault-password", "key")
	f.shell("mkdir -p group_vars/all")

	f.write("group_vars/all/file.yml", "in_file: hunter2")
	f.shell("ansible-vault encrypt_string" + vault + "--name=inline hunter2 >group_vars/all/inline.yml")
	f.write("whole", secretManifest("whole", "hunter2"))
	f.shell("ansible-vault encrypt_string" + vault + "--stdin-name=whole <whole >group_vars/all/whole.yml")
	f.write("group_vars/all/object.yml", "object: {apiVersion: v1, kind: Secret, metadata: {name: object}, stringData: {password: '{{ inline }}'}}")
	f.write("password.j2", "{{ inline }}")

	manifests := map[string]string{
		"file.yaml":        secretManifest("file", "hunter2"),
		"template.yaml.j2": secretManifest("template", "{{ inline }}"),
		"variable.yaml.j2": secretManifest("variable", "{{ in_file | to_json }}"),
		"inline.yaml.j2":   secretManifest("inline", "{{ inline | to_json }}"),
		"included.yaml.j2": secretManifest("included", "{{ lookup('template', 'password.j2') }}"),
		"whole.yaml.j2":    "{{ whole }}",
		"object.json.j2":   "{{ object | to_json }}",
		"notes.txt":        "hunter2",
	}
	for name, text := range manifests {
		f.write("manifests/"+name, text)
	}
	f.shell("ansible-vault encrypt" + vault + "group_vars/all/file.yml password.j2 manifests/file.yaml manifests/template.yaml.j2 manifests/notes.txt")

	f.refuseOutput(f.shell("ansible-playbook -i inventory.yml plan.yml --diff -vvv"+vault), "hunter2", "aHVudGVyM")
	for name := range manifests {
		f.shell("grep hunter2 /etc/picket/manifests.d/$(basename " + name + " .j2)")
	}
}
