//go:build ansible

package shippers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const (
	page = "../../docs/host-logs.md"
	// patience limits each wait. It is long, because several fleets share the processors.
	patience = 5 * time.Minute
)

// ansibleSettings save processor time.
const ansibleSettings = `[defaults]
internal_poll_interval = 0.02
interpreter_python = /usr/bin/python3
`

// fleet is some machines, and their controller, which also runs Prometheus and the backend. The journal of host-01 is volatile, and those
// of the others are persistent.
type fleet struct {
	t        *testing.T
	dir      string // the controller's home directory
	machines []*labtest.Machine
}

// onFleet runs a test on a controller of its own, with the inventory of the page. picket is not installed yet.
func onFleet(t *testing.T, test func(f *fleet)) {
	t.Helper()
	onMachines(t, 3, func(f *fleet) {
		f.shell("ansible-galaxy collection install /usr/share/picket/ansible-collection.tar.gz")
		f.write("ansible.cfg", ansibleSettings)
		f.write("inventory.yml", strings.ReplaceAll(f.printed("picket:"), "amd64", goruntime.GOARCH))
		test(f)
	})
}

// onHost runs a test with one machine, on which picket is installed. The test gives it the images.
func onHost(t *testing.T, test func(f *fleet)) {
	t.Helper()
	onMachines(t, 1, func(f *fleet) {
		host := f.door()
		f.shell("cp prod/*.deb " + filepath.Join(host.Dir, "root/root/picket.deb"))
		host.Run("dpkg --install picket.deb && systemctl start picketd && picket init --cluster=prod --address=" + host.Address)
		test(f)
	})
}

func onMachines(t *testing.T, count int, test func(f *fleet)) {
	t.Helper()
	if !runtimetest.InMachine() {
		t.Parallel()
	}
	if !labtest.OnController(t) {
		return
	}
	dir, err := os.MkdirTemp("", "") // not t.TempDir: the machines run until the process ends, and the disk is memory
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{t: t, dir: dir}
	f.shell("ssh-keygen -q -t ed25519 -N '' -f key")
	for i := 1; i <= count; i++ {
		f.machines = append(f.machines, labtest.BootMachine(t, fmt.Sprintf("host-%02d", i), fmt.Sprintf("10.0.0.%d", i), dir, f.path("key")))
	}
	dist, err := filepath.Abs("../../dist")
	f.must(err)
	f.shell("mkdir prod && ln -s " + dist + "/picket_*_" + goruntime.GOARCH + ".deb prod && dpkg-deb --extract prod/*.deb package")
	for _, m := range f.machines {
		m.Eventually("systemctl is-active containerd")
	}
	f.machines[0].Run("ls /run/log/journal/*/system.journal")
	for _, m := range f.machines[1:] {
		m.Run("mkdir /var/log/journal && systemctl restart systemd-journald && journalctl --flush && ls /var/log/journal/*/system.journal")
	}
	t.Cleanup(f.explainFailure)
	test(f)
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) path(name string) string { return filepath.Join(f.dir, name) }

func (f *fleet) write(name, text string) {
	f.t.Helper()
	f.must(os.MkdirAll(filepath.Dir(f.path(name)), 0o755))
	f.must(os.WriteFile(f.path(name), []byte(text), 0o600))
}

func (f *fleet) read(name string) string {
	f.t.Helper()
	text, err := os.ReadFile(f.path(name))
	f.must(err)
	return string(text)
}

// printed returns a block of the page, from the line that begins with first.
func (f *fleet) printed(first string) string {
	f.t.Helper()
	block, err := recipes.Block(page, first)
	f.must(err)
	return block + "\n"
}

// replace is strings.ReplaceAll for a text that must occur.
func (f *fleet) replace(text, old, replacement string) string {
	f.t.Helper()
	if !strings.Contains(text, old) {
		f.t.Fatalf("%q is missing from:\n%s", old, text)
	}
	return strings.ReplaceAll(text, old, replacement)
}

// expect fails the test unless an output has all the texts.
func (f *fleet) expect(output string, texts ...string) {
	f.t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			f.t.Errorf("%q is missing from:\n%s", text, output)
		}
	}
}

// try runs a script on the controller, where the package is only unpacked.
func (f *fleet) try(script string) (string, error) {
	cmd := exec.Command("sh", "-ec", strings.ReplaceAll(script, "/usr/share/picket", f.path("package/usr/share/picket")))
	cmd.Dir = f.dir
	cmd.Env = append(os.Environ(), "HOME="+f.dir, "PATH="+f.path("package/usr/bin")+":"+os.Getenv("PATH"), "ANSIBLE_REMOTE_USER=root",
		"ANSIBLE_PRIVATE_KEY_FILE="+f.path("key"), "ANSIBLE_HOST_KEY_CHECKING=false", "ANSIBLE_PIPELINING=true", "ANSIBLE_NOCOLOR=true")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// shell is try for a script that must succeed.
func (f *fleet) shell(script string) string {
	f.t.Helper()
	out, err := f.try(script)
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// start runs a server on the controller. It appends the server's output to a file, and returns a function that ends the server.
func (f *fleet) start(log, program string, args ...string) (stop func()) {
	f.t.Helper()
	out, err := os.OpenFile(f.path(log), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	f.must(err)
	defer out.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = f.dir, out, out
	f.must(cmd.Start())
	return func() {
		f.must(cmd.Process.Signal(syscall.SIGTERM))
		_ = cmd.Wait() // the signal may be its exit status
	}
}

// debian returns the path of a file of the packages of scripts/test-packages.sh.
func (f *fleet) debian(path string) string {
	f.t.Helper()
	dir, err := runtimetest.DebianDir()
	f.must(err)
	return filepath.Join(dir, path)
}

// startPrometheus runs Prometheus with the job of the page, and with another interval for scrapes and discovery.
func (f *fleet) startPrometheus(interval string) {
	f.t.Helper()
	f.write("prometheus.yml", f.replace(f.printed("scrape_configs:"), "15s", interval))
	f.start("prometheus.log", f.debian("usr/bin/prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=samples")
}

// giveImage puts an image on all machines, which cannot pull.
func (f *fleet) giveImage(name string, image runtimetest.Image) {
	f.t.Helper()
	built, err := image.Build()
	f.must(err)
	archive := f.path(filepath.Base(name) + ".tar")
	f.must(runtimetest.WriteArchive(archive, name, built))
	f.giveArchive(archive)
}

func (f *fleet) giveArchive(path string) {
	f.t.Helper()
	for _, m := range f.machines {
		labtest.Exec(f.t, "install", "-D", "-t", filepath.Join(m.Dir, "root/var/lib/picket/images"), path)
	}
}

// door is where the tests run picket. Among several hosts, it is not the canary, in whose journal sshd would log each command.
func (f *fleet) door() *labtest.Machine { return f.machines[len(f.machines)-1] }

// containers returns the containers of each machine.
func (f *fleet) containers() (all []string) {
	f.t.Helper()
	for _, m := range f.machines {
		all = append(all, m.Run("! ctr namespaces list --quiet | grep -qx picket || ctr --namespace picket containers list --quiet | sort"))
	}
	return all
}

// expectOneChanged fails the test unless the containers of exactly one machine have changed.
func (f *fleet) expectOneChanged(change string, before []string) {
	f.t.Helper()
	var changed []string
	for i, now := range f.containers() {
		if now != before[i] {
			changed = append(changed, f.machines[i].Name)
		}
	}
	if len(changed) != 1 {
		f.t.Errorf("%s has reached %q, want one host", change, changed)
	}
}

func (f *fleet) explainFailure() {
	if !f.t.Failed() {
		return
	}
	out, _ := f.door().Try("picket status; for name in $(picket get ds -o name); do picket why $name; done")
	f.t.Log(out)
	for _, m := range f.machines {
		out, _ := m.Try("journalctl --unit=picketd --lines=15; tail --lines=15 /var/log/pods/*/*/*.log")
		f.t.Logf("%s:\n%s", m.Name, out)
	}
	out, _ = f.try("tail --lines=10 *.log")
	f.t.Log(out)
}
