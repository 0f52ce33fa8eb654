//go:build ansible

package ansible

import (
	"os"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// usualSettings and usualInventory are those of a team that has used Ansible before picket. The controller has no sudo.
const (
	usualSettings = `[defaults]
internal_poll_interval = 0.02
gathering = explicit
inject_facts_as_vars = false
jinja2_native = true
strategy = free
`
	usualInventory = `
all:
  vars: {ansible_become: true, ansible_connection: ssh, ansible_user: root, ansible_python_interpreter: /usr/bin/python3}
picket:
  hosts:
    host-01.lan: {ansible_host: 10.0.0.1}
    host-02.lan: {ansible_host: 10.0.0.2}
    host-03.lan: {ansible_host: 10.0.0.3}
  vars:
    picket_node: "{{ ansible_facts.hostname }}"
    picket_package: ~/prod/picket_*.deb
    picket_pki_dir: ~/repo/pki
    picket_manifests: ~/repo
    picket_config: {manifestsRecursive: true}
`
	templatedConfig = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {MODE: good, SERVER: '{{ server }}'}\n"
	maxQuietLines   = 78 // from the first play on. Before it, Ansible comments on the settings
)

// A team keeps its inventory, keys and manifests in one checkout, and has its own settings.
func TestHabitsOfATeam(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 3)
	f.serveImages("registry.example", "parser:1", "parser:2")
	f.write("ansible.cfg", usualSettings)
	f.shell("git init --quiet repo && mkdir -p repo/staging/group_vars repo/roles && ln -sf repo/inventory.yml inventory.yml")
	f.write("repo/inventory.yml", usualInventory)
	f.write("repo/site.yml", "- import_playbook: picketd.picket.site\n")
	f.write("repo/staging/group_vars/picket.yml", "unused: 1\n")
	f.write("repo/roles/viewer.yaml", "{apiVersion: v1, kind: ServiceAccount, metadata: {name: viewer}}")
	f.write("repo/README.md", "Our fleet\n")
	f.write("repo/.gitignore", "pki\n")
	f.write("repo/web.yaml", parser)
	f.write("repo/conf.yaml", parserConfig)
	f.commit()
	f.play("site", noSettling, "--extra-vars=picket_doors=host-01.lan,host-02.lan")
	f.expect("from the root of a checkout", "web", "conf.yaml roles web.yaml")
	f.machines[0].Run("test ! -e /etc/picket/manifests.d/.git")

	// From here on, only the hosts know their names, and that host-03 is no door.
	f.write("repo/inventory.yml", strings.Replace(usualInventory, "picket_node:", "# picket_node:", 1)+"    picket_doors: [host-01.lan, host-02.lan]\n")
	_, out, _ := strings.Cut(f.play("site"), "PLAY [")
	if f.changed(out) || strings.Count(out, "\n") > maxQuietLines {
		f.t.Errorf("a run without changes must change nothing, and print at most %d lines:\n%s", maxQuietLines, out)
	}
	f.checkFacts()
	f.checkPushWithoutKeys()
	f.checkTemplates()
	f.checkDoorsThatDiffer()
	f.checkLabelsAndTaints()
	f.checkRenamedLabel()
	f.checkNotes()
}

// commit commits the checkout, and returns the abbreviated name of the commit.
func (f *fleet) commit() string {
	f.t.Helper()
	return strings.TrimSpace(f.shell("cd repo && git add . && git -c user.name=a -c user.email=a@localhost commit --quiet -m change && git rev-parse --short HEAD"))
}

// checkFacts uses facts in the variables that are needed before any host is examined, and in a later play.
func (f *fleet) checkFacts() {
	f.write("facts.yml", `
picket_fleet: "{{ 'picket' if ansible_facts.system == 'Linux' }}"
picket_pki_dir: "{{ '~/repo/pki' if ansible_facts.system == 'Linux' }}"
picket_manifests: "{{ '~/repo' if ansible_facts.system == 'Linux' }}"
picket_protect: "{{ ansible_facts.system != 'Linux' }}"
picket_protect_strict: "{{ '' if ansible_facts.system == 'Linux' else true }}"
picket_doors: "{{ groups.picket[:2] if hostvars['host-03.lan'].ansible_facts.system == 'Linux' }}"`)
	f.play("site", noSettling, "--extra-vars=@facts.yml")
	f.push("--extra-vars=@facts.yml")

	for _, playbook := range []string{"site", "upgrade"} {
		f.write("later.yml", `
- import_playbook: picketd.picket.`+playbook+`
- {hosts: picket, gather_facts: false, tasks: [assert: {that: ansible_facts.pkg_mgr == 'apt'}]}`)
		f.shell("ansible-playbook -i inventory.yml later.yml --check")
	}
}

// checkPushWithoutKeys has neither keys nor a list of doors. The second door comes last, and the plain host accepts no
// connection.
func (f *fleet) checkPushWithoutKeys() {
	f.write("ci.yml", `
picket:
  hosts:
    host-01.lan: {ansible_host: 10.0.0.1}
    host-03.lan: {ansible_host: 10.0.0.3, ansible_ssh_executable: /bin/false}
    host-02.lan: {ansible_host: 10.0.0.2}
  vars: {picket_manifests: ~/repo, ansible_python_interpreter: /usr/bin/python3}`)
	f.write("repo/web.yaml", strings.Replace(parser, "parser:1", "parser:2", 1))
	f.shell("mv repo/inventory.yml inventory.yml")
	commit := f.commit()
	out := f.shell("LOGNAME=ana ansible-playbook -i ci.yml picketd.picket.site " + onlyManifests + " " + noSettling)
	f.refuseOutput(out, "UNREACHABLE")
	f.shell("cmp repo/web.yaml host-01/root/etc/picket/manifests.d/web.yaml && cmp repo/web.yaml host-02/root/etc/picket/manifests.d/web.yaml")
	host, _ := os.Hostname()
	f.matchOutput(f.picket("history"), "claim: by ana@"+host+", commit "+commit+`[0-9a-f]*\n`)
}

func (f *fleet) checkTemplates() {
	const show = "--extra-vars=picket_diff_templates=true"
	f.shell("rm repo/conf.yaml")
	f.write("repo/conf.yaml.j2", "# for {{ inventory_hostname }}\n"+templatedConfig)
	f.write("repo/login.yaml.j2", secretManifest("login", "secret-of-{{ server }}"))
	f.push("--extra-vars=server=one")
	f.refuseOutput(f.push("--check", "--diff", "--extra-vars=server=two"), "SERVER: two")
	out := f.push("--check", "--diff", show, "--extra-vars=server=two")
	f.matchOutput(out, `(?m)^- +SERVER: one\n\+ +SERVER: two$`, `\+ +password: '\*\*\*`)
	f.refuseOutput(out, "secret-of", "c2VjcmV0LW9m")

	before := f.files()
	const remedy = `conf\.yaml\.j2 .*uses (inventory_hostname|server).*picket\.io/from-node`
	f.shell("rm repo/login.yaml.j2")
	f.failSite(remedy, onlyManifests, "--extra-vars=server={{inventory_hostname}}")
	f.failSite(remedy, onlyManifests, "--extra-vars=server={{inventory_hostname}}", "--limit=host-01.lan")
	f.shell("mkdir host_vars && echo 'server: a' >host_vars/host-01.lan && echo 'server: b' >host_vars/host-02.lan")
	f.failSite("differs between the doors", onlyManifests)
	f.failSite(remedy, onlyManifests, "--limit=host-01.lan")
	if f.files() != before {
		f.t.Error("a refused template has changed a door")
	}
	f.shell("rm -r host_vars repo/conf.yaml.j2")
	f.write("repo/conf.yaml", parserConfig)
	f.push(prune)
}

// checkDoorsThatDiffer gives only the second door a change, and then reverts it. The first door's files never change.
func (f *fleet) checkDoorsThatDiffer() {
	f.write("repo/conf.yaml", strings.Replace(parserConfig, "good", "good, MORE: new", 1))
	f.push("--limit=host-02.lan")
	f.refuseOutput(f.push("--check"), "will be changed")
	f.write("repo/conf.yaml", parserConfig)
	f.matchOutput(f.push(), "configmap/default/conf will be changed")
	f.machines[0].Eventually("test -z \"$(picket get configmap conf -o jsonpath={.data.MORE})\"")
}

func (f *fleet) checkLabelsAndTaints() {
	agents := func() string { return f.machines[0].Run("pidof picketd") + f.machines[2].Run("pidof picketd") }
	before := agents()
	f.write("repo/edge.yaml", strings.NewReplacer("web", "edge", "      containers:", "      nodeSelector: {edge: 'true'}\n      containers:").Replace(parser))
	f.shell(`mkdir host_vars && printf 'picket_labels: {edge: "true"}\npicket_taints: ["own:PreferNoSchedule"]\n' >host_vars/host-03.lan`)
	out := f.play("site", noSettling, "--extra-vars", `{picket_group_taints: {picket: ["shared=all:PreferNoSchedule"]}}`)
	f.refuseOutput(out, "match no host")
	f.matchOutput(out, "default/edge will start on 1 host")
	if got := f.picket("get", "node", "host-03", "-o", "jsonpath={.spec.taints[*].key}"); got != "shared own" && got != "own shared" {
		f.t.Errorf("host-03 has the taints %q", got)
	}
	if agents() != before {
		f.t.Error("a change of labels and taints has restarted picketd")
	}
}

// checkRenamedLabel renames the label of checkLabelsAndTaints, together with the selector of its daemon.
func (f *fleet) checkRenamedLabel() {
	before := f.containers()
	f.shell("sed -i s/edge:/border:/ repo/edge.yaml host_vars/host-03.lan")
	f.failSite("default/edge would stop on .*host-03.*Use separate runs")
	if f.containers() != before {
		f.t.Error("a refused run has changed containers")
	}

	f.shell(`sed -i 's/{border:/{edge: "true", border:/' host_vars/host-03.lan`)
	f.matchOutput(f.play("site", noSettling), "default/edge will restart on 1 host")
}

func (f *fleet) checkNotes() {
	const project = "--extra-vars=picket_compose_projects=~/repo/logs"
	f.shell("mkdir repo/logs")
	f.write("repo/logs/compose.yaml", "services: {logs: {image: 'registry.example/parser:1', init: true, command: sleep 1d, restart: on-failure}}")
	if out := f.push(project); strings.Count(out, "whatever its restart policy") != 1 {
		f.t.Errorf("a new project must have its notes once:\n%s", out)
	}
	f.refuseOutput(f.push(project), "whatever its restart policy")
}
