//go:build ansible

package ansible

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// showVariables runs only the checks of the role, and writes what it makes of its variables to a file. It connects to no host.
const showVariables = `
- hosts: a
  gather_facts: false
  roles: [picketd.picket.picket]
  tasks:
    - import_role: {name: picketd.picket.picket, tasks_from: variables}
    - import_role: {name: picketd.picket.picket, tasks_from: doors}
      vars: {picket_add_doors: true}
      tags: show
    - copy:
        dest: "{{ playbook_dir }}/result.json"
        content: >-
          {{ {'config': lookup('template', 'ansible_collections/picketd/picket/roles/picket/templates/picketd.yaml.j2') | from_yaml,
              'doors': picket_door_list, 'from': picket_from, 'ports': picket_port_list} | to_json }}
      delegate_to: localhost
      tags: show
`

// controller has the collection, and an inventory of hosts that cannot be reached.
type controller struct{ dir string }

func newController(t *testing.T) controller {
	t.Helper()
	c := controller{t.TempDir()}
	labtest.Exec(t, ansibleProgram("ansible-galaxy"), "collection", "install", "../../deploy/ansible", "-p", c.dir)
	const inventory = `
picket:
  vars: {picket_pki_dir: pki, ansible_ssh_executable: /bin/false}
  hosts: {a: , b: , c: }
ssd:
  hosts: {a: }`
	const check = "[{hosts: a, gather_facts: false, tasks: [import_role: {name: picketd.picket.picket, tasks_from: variables}]}]"
	for name, text := range map[string]string{"inventory.yml": inventory, "show.yml": showVariables, "check.yml": check} {
		if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func (c controller) play(args ...string) (string, error) {
	cmd := exec.Command(ansiblePlaybook(), append([]string{"-i", "inventory.yml"}, args...)...)
	cmd.Dir, cmd.Env = c.dir, append(os.Environ(), "ANSIBLE_COLLECTIONS_PATH="+c.dir, "ANSIBLE_NOCOLOR=true")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// With -e name=value every value is a string. TestPlaybooks checks the effect of the numbers and the paths.
func TestVariablesAsStrings(t *testing.T) {
	variables := map[string]string{
		"picket_package": "picket.deb", "picket_package_state": "latest", "picket_programs": "", "picket_command": "picket", "picket_manifests": "manifests",
		"picket_fleet": "37", "picket_node": "42", "picket_address": "fd00::1", "picket_doors": `["a", "c"]`,
		"picket_certificate_days": "90", "picket_renew_days": "10",
		"picket_repository": "https://localhost/picket", "picket_repository_key": "picket.asc", "picket_join_token": "",
		"picket_overwrite_keys": "false", "picket_diff_templates": "true",
		"picket_taints": "a=host:NoSchedule,b:NoExecute", "picket_group_taints": `{"ssd": ["a=group:NoSchedule", "c:NoSchedule"]}`,
		"picket_firewall_ports": "9745/udp,9747/tcp", "picket_firewall_zone": "internal",
		"picket_manifests_exclusive": "true", "picket_prune": "true", "picket_allow_empty": "false", "picket_wait": "false", "picket_settle_seconds": "1",
		"picket_oidc_issuers": `[{"url": "https://sso"}]`, "picket_image_verifiers": "verifiers",
		"picket_compose_projects":   "a,b",
		"picket_prometheus_url":     "http://prometheus.lan:9090",
		"picket_protect":            "true",
		"picket_protect_strict":     "true",
		"picket_reboot_if_required": "true", "picket_reboot_parallel": "2", "picket_reboot_timeout": "1h", "picket_reboot_via": "b",
		"picket_reboot_window": "Sat 22:00-04:00 UTC", "picket_reboot_timer": "true",
		"picket_reboot_settle": "5m", "picket_reboot_before": "is-drained", "picket_reboot_after": "is-current --max-lag=5",
		"picket_labels": `{"rack": "7"}`, "picket_group_labels": `{"ssd": {"disktype": "ssd"}}`, "picket_config": `{"manifestsRecursive": true, "cluster": {"profile": "wan"}, "node": {"taints": ["d:NoSchedule"]}}`,
	}
	const want = `
config:
  node: {name: "42", labels: {rack: "7", disktype: ssd}, taints: ["a=host:NoSchedule", "c:NoSchedule", "b:NoExecute", "d:NoSchedule"]}
  cluster: {name: "37", join: ["[fd00::1]:9745", "[fd00::1]:9745"], profile: wan}
  manifestsRecursive: true
  oidc: {issuers: [{url: "https://sso"}]}
  prometheus: {url: "http://prometheus.lan:9090"}
  runtime: {imageVerifiers: /etc/picket/verifiers}
doors: [a, c]
from: file
ports: [9745/udp, 9747/tcp]`
	defaults := readYAML(t, labtest.Exec(t, "cat", "../../deploy/ansible/roles/picket/defaults/main.yml"))
	if got, all := slices.Sorted(maps.Keys(variables)), slices.Sorted(maps.Keys(defaults)); !slices.Equal(got, all) {
		t.Errorf("the test sets %s, and the role has %s", got, all)
	}
	args := []string{"show.yml", "--tags=show"}
	for name, value := range variables {
		args = append(args, "-e", name+"='"+value+"'")
	}
	c := newController(t)
	if out, err := c.play(args...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if got := readYAML(t, labtest.Exec(t, "cat", filepath.Join(c.dir, "result.json"))); !reflect.DeepEqual(got, readYAML(t, want)) {
		text, _ := json.Marshal(got)
		t.Errorf("got %s, want%s", text, want)
	}
}

func TestVariablesWithBadValues(t *testing.T) {
	c := newController(t)
	for _, bad := range []struct{ playbook, variable, message string }{
		{"show.yml", "picket_labels=disktype=ssd", "picket_labels must be a mapping"},
		{"show.yml", "picket_config={log:{level:debug}}", "'picket_config'"},
		{"show.yml", `picket_group_labels='{"ssd": "disktype"}'`, "picket_group_labels must have a mapping for each group"},
		{"show.yml", "picket_taints=dedicated=db", "must list taints such as dedicated=db:NoSchedule"},
		{"show.yml", `picket_group_taints='{"ssd": {"dedicated": "db"}}'`, "must list taints such as dedicated=db:NoSchedule"},
		{"show.yml", "picket_reboot_timer=true", "picket_reboot_timer needs picket_reboot_window"},
		{"check.yml", "picket_protect_strict=true picket_pushes=true", "Also set picket_protect: true"},
		{"show.yml", "picket_doors=a,typo", "picket_doors must list hosts of the group picket"},
		{"show.yml", "picket_firewall_ports=9745", "picket_firewall_ports must list ports such as 9745/tcp"},
		{"show.yml", "picket_repository=http://localhost/picket", "picket_repository needs https, or picket_repository_key"},
		{"picketd.picket.rotate_certificates", "picket_renew_days=month", "picket_renew_days must be a number"},
		{"picketd.picket.reboot", "picket_reboot_settle=1s", "No door is known"},
		{"picketd.picket.kubeconfig", "picket_user_role=viewer", "-e picket_user=NAME"},
		{"picketd.picket.uninstall", "picket_uninstall=no", "-e picket_uninstall=true"},
		{"picketd.picket.remove_host", "picket_remove=a,b", "picket_remove must be the name of one host"},
	} {
		t.Run(bad.variable, func(t *testing.T) {
			t.Parallel()
			args := []string{bad.playbook, "-e", bad.variable}
			if bad.playbook == "show.yml" {
				args = append(args, "--tags=show")
			}
			if out, err := c.play(args...); err == nil || !strings.Contains(out, bad.message) {
				t.Errorf("want a failure with %q: %v\n%s", bad.message, err, out)
			}
		})
	}
}

// ansible-doc lists every variable that the role defines or the manual names.
func TestVariablesAreDocumented(t *testing.T) {
	const role = "../../deploy/ansible/roles/picket/"
	specification := labtest.Exec(t, "cat", role+"meta/argument_specs.yml")
	used := labtest.Exec(t, "cat", role+"defaults/main.yml") + "\n" + labtest.Exec(t, "cat", "../../docs/ansible.md", designPage)
	for _, match := range regexp.MustCompile("(?m)(?:^|`|-e |^ +)(picket_[a-z_]*[a-z])[:=`]").FindAllStringSubmatch(used, -1) {
		if !strings.Contains(specification, "\n      "+match[1]+":\n") {
			t.Errorf("argument_specs.yml lacks %s", match[1])
		}
	}
}

func readYAML(t *testing.T, text string) (values map[string]any) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &values); err != nil {
		t.Fatal(err)
	}
	return values
}
