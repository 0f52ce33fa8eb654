//go:build ansible

package ansible

import (
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// addRepository runs only the role's task that writes the file. Its result makes the condition false for the tasks that install packages.
const addRepository = `
- hosts: d
  gather_facts: false
  vars: {picket_host: {package_manager: apt}}
  tasks:
    - import_role: {name: picketd.picket.picket, tasks_from: install_repository}
      when: picket_source is not defined
`

// The controller is its own door here, in a disposable machine without picketd.
func TestOnlyRootReadsWhatCanHaveASecret(t *testing.T) {
	programs := labtest.Programs(t)
	if !runtimetest.Machine(t) {
		return
	}

	f := newPlanner(t, programs, groupedInventory, levelConfig)
	f.shell("mkdir -p manifests/team/logs")
	f.write("manifests/team/logs/login.yaml", secretManifest("login", "x"))
	f.write("repository.yml", addRepository)

	const deploy = "umask 022; ansible-playbook -i inventory.yml plan.yml"
	const readable = "find /etc/picket -mindepth 1 -perm /077"

	f.shell(deploy)
	f.shell("test -f /etc/picket/manifests.d/team/logs/login.yaml")
	if paths := f.shell(readable); paths != "" {
		t.Errorf("after the first run, other users have access to:\n%s", paths)
	}

	f.shell("chmod 755 /etc/picket/manifests.d")
	f.matchOutput(f.shell(deploy), "changed=1")
	if paths := f.shell(readable); paths != "" {
		t.Errorf("after a run that copies nothing, other users have access to:\n%s", paths)
	}
	f.shell("chgrp adm /etc/picket/manifests.d && chmod 770 /etc/picket/manifests.d") // the role keeps a group's access
	f.matchOutput(f.shell(deploy), "changed=0")

	for url, want := range map[string]string{"https://localhost/picket": "644\n", "https://ana:hunter2@localhost/picket": "600\n"} {
		f.refuseOutput(f.shell("ansible-playbook -i inventory.yml repository.yml --diff -e picket_repository="+url), "hunter2")
		if got := f.shell("stat -c %a /etc/apt/sources.list.d/picket.list"); got != want {
			t.Errorf("the file of the repository %s has the mode %q, want %q", url, got, want)
		}
	}
}
