//go:build ansible

package ansible

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// Only the door d has a connection, which is to the controller itself. In check mode, the module only reads files there.
const (
	groupedInventory = `
picket:
  hosts: {d: {ansible_connection: local, ansible_python_interpreter: /usr/bin/python3}, a: }
  vars: {ansible_ssh_executable: /bin/false, level: info, picket_group_labels: {db: {role: db}}}
  children:
    db:
      hosts: {db1: , db2: }
      vars: {level: debug, only_db: 1}`
	planOnDoor = `[{hosts: d, gather_facts: false, environment: {PICKET_SOCKET: no-agent}, tasks: [picketd.picket.manifests: {src: manifests, diff_templates: "{{ show | default(false) }}"}]}]`

	levelDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "busybox:1", args: ["{{ level }}"], envFrom: [{configMapRef: {name: conf}}]}]
`
	levelConfig  = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {LEVEL: '{{ level }}'}\n---\n"
	levelDiffers = `Warning: .*web\.yaml\.j2: level differs between a, d and the group db, but all hosts get the value of d\. .*"Give each group its values"`
)

func TestVariablesOfTemplates(t *testing.T) {
	t.Parallel()
	programs := labtest.Programs(t)
	using := func(expression string) string { return strings.Replace(levelDaemon, "{{ level }}", expression, 1) }
	notOnDB := "      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: " +
		"[{matchExpressions: [{key: role, operator: NotIn, values: [db]}]}]}}}\n"
	const taint = "all: {vars: {picket_group_taints: {db: ['dedicated=db:NoSchedule']}}}"
	const fields = "all: {vars: {web: {user: www, port: 1}}, hosts: {a: {web: {user: www, port: 2}}}}"
	const perGroup = "{% for tier, level in groups.picket | map('extract', hostvars) | picketd.picket.per_group('tier', 'level') %}"

	for name, c := range map[string]struct {
		template, inventory, flags string
		want                       string // a warning or an error; "" if there must be none
		fails                      bool
	}{
		"a group differs":       {template: levelDaemon, want: levelDiffers},
		"only a group has it":   {template: using("{{ only_db | default(0) }}"), want: "only_db differs between a, d and the group db"},
		"through a variable":    {template: using("{{ flag }}"), inventory: "all: {vars: {flag: '{{ level }}'}}", want: levelDiffers},
		"through a file":        {template: using("{{ lookup('template', 'included.j2') }}"), want: levelDiffers},
		"through vars":          {template: using("{{ vars['level'] }}"), want: levelDiffers},
		"by its groups":         {template: using("{{ 'db' in group_names }}"), want: "group_names differs"},
		"one host differs":      {template: using("{{ port }}"), inventory: "all: {vars: {port: 1}, hosts: {a: {port: 2}}}", want: "the group db, d and a,"},
		"in a ConfigMap":        {template: levelConfig + using("x"), want: levelDiffers},
		"only the group runs":   {template: levelDaemon + "      nodeSelector: {role: db}\n", want: levelDiffers},
		"a label set by hand":   {template: levelDaemon + "      nodeSelector: {rack: r1}\n", want: levelDiffers},
		"null fields":           {template: levelDaemon + "      affinity: null\n      tolerations: ~\n", want: levelDiffers},
		"a tolerated taint":     {template: levelDaemon + "      tolerations: [{operator: Exists}]\n", inventory: taint, want: levelDiffers},
		"a taint":               {template: levelDaemon, inventory: taint},
		"an affinity":           {template: levelConfig + levelDaemon + notOnDB},
		"in a comment":          {template: "# {{ level }}\n" + using("x")},
		"of a named host":       {template: using("{{ hostvars.db1.level }}")},
		"from the command line": {template: levelDaemon, flags: "-e level=warn"},
		"only the door has it":  {template: using("{{ token }}"), inventory: "all: {hosts: {d: {token: x}}}"},
		"unused variables": {
			template:  using("{{ lookup('template', 'included.j2', template_vars={'level': 'x'}) }}"),
			inventory: `all: {hosts: {a: {run: "{{ lookup('pipe', 'touch evaluated') }}", key: !vault "$ANSIBLE_VAULT;1.1;AES256\n6162"}}}`,
		},
		"in an included file":      {template: using("{% include 'included.j2' %}"), want: levelDiffers},
		"through its own hostvars": {template: using("{{ hostvars[inventory_hostname].level }}"), want: levelDiffers},
		"with other delimiters":    {template: "#jinja2:variable_start_string:'<<', variable_end_string:'>>'\n" + using("<< level >>{{ .Go }}"), want: levelDiffers},
		"in a comment of a file":   {template: strings.Replace(levelConfig, "{LEVEL: '{{ level }}'}", "\n  conf: |\n    a\n    # {{ level }}", 1), want: levelDiffers},
		"in a loop of its name":    {template: "{% for level in ['x'] %}" + using("{% include 'included.j2' %}") + "{% endfor %}"},
		"set by the template":      {template: "{% set level = 'x' %}" + levelDaemon},
		"a group of all hosts":     {template: using("{{ 'picket' in group_names }}{{ inventory_hostname in groups.picket }}")},
		"the addresses of hosts":   {template: using("{% for host in groups.db %}{{ hostvars[host].inventory_hostname }}{% endfor %}")},
		"the host in comments":     {template: "# {{ inventory_hostname }}\n" + using("x") + "      hostPID: true # {{ inventory_hostname }}\n"},
		"a field that differs":     {template: using("{{ web.port }}"), inventory: fields, want: "web.port differs between"},
		"an equal field":           {template: using("{{ web.user }}{{ web.get('user') }}"), inventory: fields},
		"only the door sets it":    {template: using("{{ token | default('') }}x"), inventory: "all: {hosts: {d: {token: x}}}", want: "token differs between d and"},
		"a random value":           {template: "# {{ level }}\n" + using("{{ 999999999 | random }}")},

		"a group without a tier": {template: perGroup + levelConfig + "{% endfor %}", fails: true, want: "d has no variable tier"},
		"a tier with two values": {
			template: perGroup + levelConfig + "{% endfor %}", flags: "-e tier=x", fails: true, want: "level differs between d and db1, although both have tier: x",
		},
		"the name of a host": {template: using("{{ inventory_hostname }}"), fails: true, want: "depends on the host that renders"},
		"the host in a variable": {
			template: using("{{ own }}"), inventory: "all: {vars: {own: 'a #{{ inventory_hostname }}'}}", fails: true, want: "uses inventory_hostname",
		},

		"a hidden warning": {template: using("x") + "      priority: 1\n", want: "to see the warnings, run once without --diff, .*picket_diff_templates=true"},
		"a shown warning":  {template: using("x") + "      priority: 1\n", flags: "-e show=true", want: `as rendered:10: daemonset/default/web: .*priority`},
		"a warning about a password": {
			template: using("--password {{ word }}"), flags: "-e show=true -e word=hunter2", want: `args\[0\]: .* is a single argument`,
		},
		"an error in a Secret": {
			template: secretManifest("login", "x") + "data: {hunter2: 1}\n", flags: "-e show=true", fails: true, want: "has errors in line",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPlanner(t, programs, groupedInventory+"\n"+c.inventory, c.template)
			out, err := f.command("sh", "-c", ansiblePlaybook()+" -i inventory.yml --check plan.yml "+c.flags).CombinedOutput()
			if (err != nil) != c.fails {
				t.Errorf("the run ends with %v:\n%s", err, out)
			}
			f.matchOutput(string(out), c.want)
			f.refuseOutput(string(out), "hunter2", "UNREACHABLE")
			f.shell("test ! -e evaluated")
			if c.want == "" {
				f.refuseOutput(string(out), "differs between")
			}
		})
	}

	t.Run("rendered outside the fleet", func(t *testing.T) {
		t.Parallel()
		const controller = "all: {hosts: {ci: {ansible_connection: local, ansible_python_interpreter: /usr/bin/python3, level: warn}}}"
		f := newPlanner(t, programs, groupedInventory+"\n"+controller, levelDaemon)
		f.shell("sed -i 's/hosts: d,/hosts: ci,/' plan.yml")
		f.matchOutput(f.shell("ansible-playbook -i inventory.yml --check plan.yml"), "level differs between ci and the group ")
	})

	t.Run("the vault of another team", func(t *testing.T) {
		t.Parallel()
		f := newPlanner(t, programs, groupedInventory, levelDaemon)
		f.shell("mkdir group_vars && echo 'key: 1' >group_vars/db.yml && echo x >password")
		f.shell("ansible-vault encrypt --vault-password-file=password group_vars/db.yml")
		f.matchOutput(f.shell("ansible-playbook -i inventory.yml --check plan.yml"), "Warning: .*not compared with those of db1, db2")
	})

	t.Run("a store of passwords and the inventory of a cloud", func(t *testing.T) {
		t.Parallel()
		inventory := groupedInventory + "\nall:\n  hosts:"
		for _, host := range []string{"d", "a", "db1", "db2"} {
			inventory += "\n    " + host + ":"
			for name := range strings.FieldsSeq("instance_id private_ip subnet_id image_id launch_time placement") {
				inventory += "\n      " + name + ": of-" + host
			}
		}
		f := newPlanner(t, programs, inventory, using("{{ lookup('template', 'login.j2') }}"))
		f.write("login.j2", "{{ lookup('pipe', 'echo >>calls; echo secret') }}")
		f.shell("ansible-playbook -i inventory.yml --check plan.yml")
		if calls := strings.Count(f.shell("cat calls"), "\n"); calls != 1 {
			t.Errorf("one template has asked the store %d times", calls)
		}
	})

	t.Run("the name of the only host", func(t *testing.T) {
		t.Parallel()
		const oneHost = "picket: {hosts: {d: {ansible_connection: local, ansible_python_interpreter: /usr/bin/python3}}}"
		f := newPlanner(t, programs, oneHost, using("{{ inventory_hostname }}"))
		f.matchOutput(f.shell("ansible-playbook -i inventory.yml --check plan.yml"), "Warning: .*depends on the host that renders")
	})
}

// A lookup can have effects, so a template runs once, with the values of the door.
func TestLookupsGetNoValuesOfOtherHosts(t *testing.T) {
	t.Parallel()
	programs := labtest.Programs(t)
	const ownLookups = `all: {vars: {own: x}, hosts: {a: {own: "{{ lookup('password', 'passwords/of-a') }}"}}}`

	for name, c := range map[string]struct {
		expression, absentDoor string
		want                   string // in the output
		passwords              string // the files that the run creates
	}{
		"a group differs":        {expression: "lookup('password', 'passwords/' ~ level)", want: "Warning: .*level differs", passwords: "info\n"},
		"a host has a lookup":    {expression: "own", want: "Warning: .*own differs"},
		"the name of the host":   {expression: "lookup('password', 'passwords/' ~ inventory_hostname)", want: "depends on the host that renders"},
		"an absent door differs": {expression: "lookup('password', 'passwords/' ~ level)", absentDoor: "db1", want: "differs between the doors d and db1"},
		"a door has a lookup":    {expression: "own", absentDoor: "a", want: "differs between the doors d and a"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPlanner(t, programs, groupedInventory+"\n"+ownLookups, strings.Replace(levelConfig, "level", c.expression, 1))
			f.write("plan.yml", strings.Replace(planOnDoor, "src:", "known: {absent_doors: ["+c.absentDoor+"]}, src:", 1))
			f.shell("mkdir passwords")

			f.matchOutput(f.shell("ansible-playbook -i inventory.yml --check plan.yml || true"), c.want)
			if got := f.shell("ls passwords"); got != c.passwords {
				t.Errorf("the run has created the passwords %q, want %q", got, c.passwords)
			}
		})
	}
}

// newPlanner returns a controller without machines, which has one template.
func newPlanner(t *testing.T, programs, inventory, template string) *fleet {
	t.Helper()
	collection, err := filepath.Abs("../../deploy/ansible")
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{t: t, dir: t.TempDir()}
	f.shell("mkdir -p manifests collections/ansible_collections/picketd && ln -s " + programs + " bin && " +
		"cp -r " + collection + " collections/ansible_collections/picketd/picket")
	f.write("inventory.yml", inventory)
	f.write("plan.yml", planOnDoor)
	f.write("included.j2", "{{ level }}")
	f.write("manifests/web.yaml.j2", template)
	return f
}
