//go:build ansible

package ansible

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	goruntime "runtime"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const (
	twoDoors   = "--extra-vars=picket_doors=host-01,host-02"
	prune      = "--extra-vars=picket_prune=true"
	noSettling = "--extra-vars=picket_settle_seconds=0"
	verifiers  = "--extra-vars=picket_image_verifiers=~/verifiers"
	impatient  = "--extra-vars=picket_patience=1"
)

// settings save processor time. By default, Ansible looks for results a thousand times a second, and gathers the facts in every run.
const settings = `[defaults]
internal_poll_interval = 0.02
interpreter_python = /usr/bin/python3
gathering = smart
fact_caching = jsonfile
fact_caching_connection = ~/facts
`

// fleet is some machines, and a controller that reaches them with ssh.
type fleet struct {
	t        *testing.T
	dir      string // the controller's home directory
	machines []*labtest.Machine
}

// besideOthers makes a test with machines parallel. On its controller the test runs alone, and may set variables.
func besideOthers(t *testing.T) {
	if !runtimetest.InMachine() {
		t.Parallel()
	}
}

func TestPlaybooks(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, 3)
	f.checkCollection()

	out := f.shell(printed(t, "ansible-playbook -i inventory.yml picketd.picket.site --check")[0] + " -e picket_protect=true") // as printed
	if left := f.machines[0].Run("ls -d /etc/picket /usr/bin/picket* /var/cache/picket* 2>/dev/null || true"); left != "" {
		t.Errorf("check mode has made %s", left)
	}
	if _, err := os.Stat(f.pki()); err == nil {
		t.Error("check mode has made keys")
	}
	const strict = "--extra-vars=picket_protect_strict=true"
	f.shell(`mkdir verifiers && printf '#!/bin/sh\necho "$2" >>/run/verified\n' >verifiers/record`)
	out += f.play("site", "--diff", twoDoors, verifiers, strict, "--extra-vars", "picket_certificate_days=90 picket_renew_days=10 picket_protect=true")
	f.machines[2].Run("grep busybox /run/verified")
	f.picket("status")                                     // site has waited for it
	f.checkNewFleet(removedLine.ReplaceAllString(out, "")) // the package's picketd.yaml explains log.level
	id, err := pki.ReadIdentity(filepath.Join(f.pki(), "hosts/host-01"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if days := time.Until(id.Certificate.Leaf.NotAfter).Hours() / 24; days < 89 || days > 91 {
		t.Errorf("a certificate for 90 days is valid for %.0f", days)
	}
	if out := f.play("site", "--diff", twoDoors, verifiers, noSettling, prune, strict, "--extra-vars=picket_protect=yes"); f.changed(out) {
		t.Errorf("a second run changes something:\n%s", out)
	}
	if why := f.picket("why", "ds/hello"); !strings.Contains(why, "Protected: ") {
		t.Errorf("picket_protect has not protected the fleet:\n%s", why)
	}
	if out := f.picket("protect"); !strings.Contains(out, `on-anomaly: "Hold"`) {
		t.Errorf("picket_protect_strict does not let an anomaly hold an update:\n%s", out)
	}
	f.picket("protect", "--strict=false")
	f.picket("protect", "--off") // the later updates would wait for their soak times
	if got, want := f.picket("get", "nodes", "-l", "disktype=ssd", "-o", "jsonpath={.items[*].metadata.name}"), "host-01 host-02"; got != want {
		t.Errorf("the label of the group is on %q, not on %q", got, want)
	}
	for _, name := range []string{"host.key", "gossip.keys"} {
		secret, err := os.ReadFile(filepath.Join(f.pki(), "hosts/host-01", name))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(secret)) {
			if !strings.HasPrefix(line, "#") && strings.Contains(out, strings.TrimSpace(line)) {
				t.Errorf("the output shows %s", name)
			}
		}
	}

	// From here on no container may restart.
	before := f.containers()
	unchanged := func(after string) {
		t.Helper()
		if now := f.containers(); now != before {
			t.Fatalf("after %s other containers run:\n%s\nbefore:\n%s", after, now, before)
		}
	}
	f.next()
	f.play("upgrade", "--extra-vars", "picket_serial=1 picket_patience=60 picket_programs=~/next")
	unchanged("the upgrade")
	for _, m := range f.machines {
		if got, want := m.Run("sha256sum </proc/$(pidof picketd)/exe"), labtest.Exec(t, "sh", "-c", "sha256sum <"+f.dir+"/next/bin/picketd"); got != want {
			t.Errorf("%s runs another picketd", m.Name)
		}
		m.Run("! ls /var/cache/picket*")
		m.Run("rm /usr/bin/picket*") // from here on, the programs are outside of sudo's secure_path
	}

	soak := os.Getenv("PICKET_SOAK") != ""
	if !soak {
		t.Log("rotations, firewalls, the repository and tokens are tested with PICKET_SOAK=1 only: it takes minutes")
	} else {
		f.rotate()
		unchanged("the rotations")
		f.healthy()
	}
	f.checkRoles()
	f.checkPruning()
	f.checkSoakAndDeletion()
	f.checkRollback()
	f.checkSecrets()
	f.checkReboots()

	f.play("remove_host", "--extra-vars", "picket_remove=host-03")
	if got, want := f.picket("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"), "host-01 host-02"; got != want {
		t.Errorf("in the fleet are %q, not %q", got, want)
	}
	if left := f.machines[2].Run("ctr --namespace picket tasks list --quiet; find /var/lib/picket /etc/picket -type f 2>/dev/null || true"); left != "" {
		t.Errorf("on the host that was removed are still %s", left)
	}
	if soak {
		f.checkFirewalld()
		f.checkJoin()
		f.checkUnrecordedFiles()
	} else {
		f.checkFleetFromInit() // it needs the same machine
	}
}

// newFleet starts the machines, and sets up the controller as docs/ansible.md prints it.
func newFleet(t *testing.T, machines int) *fleet {
	t.Helper()
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "") // not t.TempDir: the machines run until the process ends, and the disk is memory
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{t: t, dir: dir}
	image, err := runtimetest.Image{}.Build()
	if err == nil {
		err = runtimetest.WriteArchive(filepath.Join(f.dir, "busybox.tar"), "docker.io/library/busybox:latest", image)
	}
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(f.dir, "key")
	labtest.Exec(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	examples := filepath.Join(source, "configs/examples") // its subdirectory needs public images
	labtest.Exec(t, "install", "-D", "-t", f.manifests(), examples+"/hello.yaml", examples+"/disk-report.yaml")
	for i := range machines {
		f.machines = append(f.machines, labtest.BootMachine(t, fmt.Sprintf("host-%02d", i+1), fmt.Sprintf("10.0.0.%d", i+1), f.dir, key))
	}
	labtest.Exec(t, "ln", "-s", source, filepath.Join(f.dir, "picket")) // in place of git clone; make ansible-test has built it
	f.shell("mkdir bin && ln -s ~/picket/bin/picket bin && ln -s ~/picket/dist/*.deb prod")
	// A test turns protection on where it needs it, because every other update would wait for its soak times.
	inventory := strings.NewReplacer("amd64", goruntime.GOARCH, "picket_protect:", "# picket_protect:")
	f.write("inventory.yml", inventory.Replace(strings.Join(printed(t, "picket:"), "\n")))
	f.write("ansible.cfg", settings)
	f.installCollection()
	for _, m := range f.machines {
		m.Eventually("systemctl is-active containerd")
		f.giveImage(m)
	}
	return f
}

// installCollection installs the collection of the package, as the manual does.
func (f *fleet) installCollection() {
	f.t.Helper()
	f.shell("git config --global safe.directory '*'")
	f.shell("dpkg-deb --extract picket/dist/picket_*_" + goruntime.GOARCH + ".deb package")
	f.shell(strings.Replace(printedOn(f.t, designPage, "ansible-galaxy collection install /usr")[0], "/usr", "package/usr", 1))
}

// checkCollection checks the archive, the installation from Git, and the pages of ansible-doc.
func (f *fleet) checkCollection() {
	f.t.Helper()
	f.shell("ansible-galaxy collection verify --offline picketd.picket && cmp package/usr/share/picket/ansible-* picket/dist/picketd-picket-*")
	const fromGit = "export ANSIBLE_COLLECTIONS_PATH=$PWD/from-git; "
	f.shell(fromGit + strings.Replace(printedOn(f.t, designPage, "ansible-galaxy collection install git+")[0], "URL", "file://$(realpath picket)", 1))
	f.shell(fromGit + "ansible-doc -t role picketd.picket.picket | grep picket_manifests")
	pages := f.shell("ansible-doc $(ls picket/deploy/ansible/plugins/modules | sed -n 's/\\(.*\\)[.]py$/picketd.picket.\\1/p')")
	f.matchOutput(pages, "prune_follows", "ignore_reasons")
	f.refuseOutput(pages, "WARNING")
}

// designPage has the less common procedures.
const designPage = "../../docs/design/ansible.md"

// printed returns the lines of a block of docs/ansible.md, from the one that begins with first.
func printed(t *testing.T, first string) []string {
	t.Helper()
	return printedOn(t, "../../docs/ansible.md", first)
}

// printedOn is printed for any page.
func printedOn(t *testing.T, page, first string) []string {
	t.Helper()
	block, err := recipes.Block(page, first)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(block, "\n")
}

func (f *fleet) giveImage(m *labtest.Machine) {
	f.t.Helper()
	labtest.Exec(f.t, "install", "-D", "-t", filepath.Join(m.Dir, "root/var/lib/picket/images"), filepath.Join(f.dir, "busybox.tar"))
}

// write creates a file of the controller.
func (f *fleet) write(name, text string) {
	f.t.Helper()
	if err := os.WriteFile(filepath.Join(f.dir, name), []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
}

// checkRoles checks that host-03 is the only plain host.
func (f *fleet) checkRoles() {
	f.t.Helper()
	if got := f.picket("get", "nodes", "-o", `jsonpath={.items[*].metadata.annotations.picket\.io/door}`); got != "true true false" {
		f.t.Errorf("the hosts are doors: %s", got)
	}
}

// checkNewFleet checks that the fleet protects its first Secret, revokes a certificate, and does not mention levels. output is that of Ansible.
func (f *fleet) checkNewFleet(output string) {
	f.t.Helper()
	f.checkRoles()
	door, plain := f.machines[0], f.machines[2]
	const picket = "../../bin/picket"
	kubeconfig, password, marker := filepath.Join(f.dir, "ana.kubeconfig"), rand.Text(), rand.Text()
	labtest.Exec(f.t, picket, "pki", "user", "ana", "--role=admin", "--server="+door.Address+":9746", "--dir="+f.pki(), "--out="+kubeconfig)
	output += labtest.Exec(f.t, picket, "--kubeconfig="+kubeconfig, "create", "secret", "generic", "login", "--from-literal=password="+password)
	door.Run("picket create namespace later && picket annotate namespace later marker=" + marker)
	for _, m := range f.machines {
		m.Eventually(recipes.Search(marker, "/var/lib/picket") + " | grep .") // the search works, and the host has saved a later write
		if files := m.Eventually(recipes.Search(password, "/etc", "/var", "/run")); files != "" {
			f.t.Errorf("the Secret is readable on %s: %s", m.Name, files)
		}
		output += m.Eventually("picket status") + m.Run("journalctl -u picketd")
	}
	plain.Run("picket get secret login 2>&1 | grep 'not found'")

	output += door.Run("picket pki revoke ana")
	if out, err := exec.Command(picket, "--kubeconfig="+kubeconfig, "get", "nodes").CombinedOutput(); err == nil || !strings.Contains(string(out), "must be logged in") {
		f.t.Errorf("ana is not refused: %v: %s", err, out)
	}
	audit, err := recipes.Command("../../docs/theft.md", "A kubeconfig is stolen", "journalctl")
	if err != nil {
		f.t.Fatal(err)
	}
	if out := door.Run(audit); !strings.Contains(out, "name=login") {
		f.t.Errorf("%s does not show what ana did:\n%s", audit, out)
	}
	for _, line := range recipes.LevelMentions(output) {
		f.t.Errorf("the user of a new fleet reads: %s", line)
	}
}

// next makes a release that differs from the installed one: its picketd has one byte more.
func (f *fleet) next() {
	f.t.Helper()
	next := filepath.Join(f.dir, "next")
	labtest.Exec(f.t, "mkdir", next)
	labtest.Exec(f.t, "cp", "-r", "../../bin", "../../systemd", next)
	labtest.Exec(f.t, "sh", "-c", "echo >>"+next+"/bin/picketd")
}

// rotate replaces all keys and certificates.
func (f *fleet) rotate() {
	f.t.Helper()
	keys := func() []string {
		return strings.Fields(f.picket("get", "nodes", "-o", `jsonpath={.items[*].metadata.annotations.picket\.io/gossip-keys}`))
	}
	old := keys()
	f.play("rotate_gossip")
	if now := keys(); len(now) != 3 || now[0] == old[0] || now[0] != now[1] || now[0] != now[2] || strings.Contains(now[0], ",") {
		f.t.Errorf("the gossip keys were %s, and are %s", old, now)
	}
	f.play("rotate_certificates")
	for _, step := range []struct{ finish, authorities string }{{"false", "2"}, {"true", "1"}} {
		f.play("rotate_authority", "--extra-vars", "picket_finish="+step.finish)
		if got := strings.TrimSpace(f.machines[0].Run("grep -c 'BEGIN CERTIFICATE' /etc/picket/pki/ca.crt")); got != step.authorities {
			f.t.Errorf("with picket_finish=%s a host trusts %s authorities, want %s", step.finish, got, step.authorities)
		}
	}
}

func (f *fleet) pki() string { return filepath.Join(f.dir, "prod/pki") }

func (f *fleet) manifests() string { return filepath.Join(f.dir, "prod/manifests") }

// ansibleProgram returns a program of the Ansible under test: the one beside PICKET_ANSIBLE, or else the one in $PATH.
func ansibleProgram(name string) string {
	return filepath.Join(filepath.Dir(os.Getenv("PICKET_ANSIBLE")), name)
}

func ansiblePlaybook() string { return ansibleProgram("ansible-playbook") }

// command returns a command of the controller. Ansible uses sudo although it logs in as root.
func (f *fleet) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = f.dir
	cmd.Env = append(os.Environ(), "HOME="+f.dir, "PATH="+filepath.Join(f.dir, "bin")+":"+os.Getenv("PATH"),
		"ANSIBLE_REMOTE_USER=root", "ANSIBLE_PRIVATE_KEY_FILE="+filepath.Join(f.dir, "key"),
		"ANSIBLE_BECOME_ALLOW_SAME_USER=true", "ANSIBLE_HOST_KEY_CHECKING=false", "ANSIBLE_PIPELINING=true", "ANSIBLE_NOCOLOR=true")
	return cmd
}

// shell runs a command line on the controller.
func (f *fleet) shell(line string) string {
	f.t.Helper()
	out, err := f.command("sh", "-ec", ansibleCommand.ReplaceAllStringFunc(line, ansibleProgram)).CombinedOutput()
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// try runs a playbook of the collection.
func (f *fleet) try(name string, args ...string) (string, error) {
	f.t.Helper()
	began := time.Now()
	out, err := f.command(ansiblePlaybook(), append([]string{"-i", "inventory.yml", "picketd.picket." + name}, args...)...).CombinedOutput()
	_, recap, _ := strings.Cut(string(out), "PLAY RECAP")
	f.t.Logf("%s %s took %s: %s", name, args, time.Since(began).Round(time.Second), recap)
	return string(out), err
}

// play runs a playbook that must succeed.
func (f *fleet) play(name string, args ...string) string {
	f.t.Helper()
	out, err := f.try(name, args...)
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", name, err, out)
	}
	f.refuseOutput(out, "FAILED")
	return out
}

// failSite runs site, which must fail with a message that matches a regular expression.
func (f *fleet) failSite(message string, args ...string) string {
	f.t.Helper()
	out, err := f.try("site", args...)
	if err == nil || !regexp.MustCompile(`(?s)(fatal:|failed:|ERROR).*(`+message+`)`).MatchString(out) {
		f.t.Errorf("want a failure with %q: %v\n%s", message, err, out)
	}
	return out
}

// lint checks the collection as it is installed.
func (f *fleet) lint() {
	f.t.Helper()
	cmd := f.command("ansible-lint", "--offline", "--nocolor", "--profile", "production")
	cmd.Dir = filepath.Join(f.dir, ".ansible/collections/ansible_collections/picketd/picket")
	if out, err := cmd.CombinedOutput(); err != nil {
		f.t.Errorf("ansible-lint: %v\n%s", err, out)
	}
}

var (
	ansibleCommand = regexp.MustCompile(`ansible-(playbook|galaxy|vault|doc)`)
	changedHost    = regexp.MustCompile(`(?m)^host-\d+\S* .* changed=[1-9]`)
	removedLine    = regexp.MustCompile(`(?m)^-.*`) // of --diff
)

func (f *fleet) changed(out string) bool { return changedHost.MatchString(out) }

// picket asks the first host.
func (f *fleet) picket(args ...string) string {
	f.t.Helper()
	return f.machines[0].Run("picket '" + strings.Join(args, "' '") + "'")
}

// healthy waits until every pod of every host runs.
func (f *fleet) healthy() {
	f.t.Helper()
	f.machines[0].Eventually("picket rollout status daemonset/hello --timeout=1s && picket status")
}

func (f *fleet) containers() string {
	f.t.Helper()
	all := ""
	for _, m := range f.machines {
		all += m.Name + "\n" + m.Containers()
	}
	return all
}
