//go:build ansible

package ansible

import (
	"fmt"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// checkAndPlan runs the two tasks of the role that look at the sources of the inventory.
const checkAndPlan = `
- hosts: d
  gather_facts: false
  environment: {PICKET_SOCKET: no-agent}
  vars: {picket_problems: [], picket_manifests_dir: manifests, picket_is_idle_door: false}
  tasks:
    - picketd.picket.check_variables: {argument_spec: {}}
    - picketd.picket.manifests: {src: manifests}
`

func TestInventoriesThatAreNoFiles(t *testing.T) {
	t.Parallel()
	programs := labtest.Programs(t)

	var hosts strings.Builder
	for i := range 500 {
		fmt.Fprintf(&hosts, "server-%03d,", i)
	}

	for name, source := range map[string]string{
		"longer than a file name": hosts.String()[:330],
		"longer than a path":      hosts.String(),
		"ranges":                  strings.Repeat("web[01:02].example,", 20),
		"a missing source":        strings.Repeat("x", 300),
		"a script":                "hosts.sh",
		"a comma in a file name":  "a,b.yml",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPlanner(t, programs, groupedInventory, levelConfig)
			f.write("plan.yml", checkAndPlan)
			f.write("a,b.yml", "all:")
			f.write("hosts.sh", "#!/bin/sh\necho '{\"_meta\": {\"hostvars\": {}}}'\n")
			f.shell("chmod +x hosts.sh")

			f.matchOutput(f.shell("ansible-playbook -i inventory.yml -i '"+source+"' --check plan.yml"), "Files to copy: web.yaml")
		})
	}

	// For a list of hosts, Ansible reads no group_vars in the working directory.
	t.Run("variables beside a list", func(t *testing.T) {
		t.Parallel()
		f := newPlanner(t, programs, groupedInventory, levelConfig)
		f.shell("mkdir imported group_vars && mv inventory.yml manifests imported")
		f.write("imported/plan.yml", checkAndPlan)
		f.write("plan.yml", "- import_playbook: imported/plan.yml")
		f.write("group_vars/all.yml", "picket_protect: true")

		out := f.shell("ansible-playbook -i imported/inventory.yml -i x,y, --check plan.yml")
		f.matchOutput(out, "Warning: These variables have no effect.*picket_protect")
	})
}
