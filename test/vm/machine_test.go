//go:build vm

package vm

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// patience limits each wait. An emulated processor is ten times slower than a real one.
const patience = 5 * time.Minute

// machine is a virtual machine. Its network has only the connection for ssh, on loopback.
type machine struct {
	t         *testing.T
	root, dir string
	port      string
	selinux   bool // it enforces Debian's policy
	qemu      *exec.Cmd
	ended     <-chan struct{}
}

// newMachine boots a machine that has the package in /root/picket.deb, and the image busybox in /root/busybox.tar.
func newMachine(t *testing.T, options ...func(*machine)) *machine {
	t.Helper()
	m := &machine{t: t, root: os.Getenv("PICKET_VM_ROOT"), dir: t.TempDir()}
	for _, option := range options {
		option(m)
	}
	if m.root == "" {
		t.Fatal("PICKET_VM_ROOT is not set: run make vm-test")
	}
	image, err := runtimetest.Image{}.Build()
	if architecture() != goruntime.GOARCH {
		image, err = foreignBusybox(m.root)
	}
	if err == nil {
		err = runtimetest.WriteArchive(filepath.Join(m.root, "root/busybox.tar"), "docker.io/library/busybox:latest", image)
	}
	m.check(err)
	labtest.Exec(t, "sh", "-ec", `cp ../../dist/picket_*_"$2".deb "$0/root/picket.deb"; echo host-01 >"$0/etc/hostname"; : >"$0/etc/resolv.conf"
		printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\n' >"$0/etc/systemd/network/10-eth0.network"
		ssh-keygen -q -t ed25519 -N '' -f "$1/key"; install -D -m 600 "$1/key.pub" "$0/root/.ssh/authorized_keys"`,
		m.root, m.dir, architecture())
	if m.selinux { // the machine would need many minutes for that
		labtest.Exec(t, "unshare", "--mount", "chroot", m.root, "sh", "-ec",
			"mount -t proc proc /proc; setfiles -F -m -e /proc /etc/selinux/default/contexts/files/file_contexts /")
	}
	labtest.Exec(t, "sh", "-ec", `truncate -s 8G "$1"; mkfs.ext4 -q -d "$0" "$1"`, m.root, filepath.Join(m.dir, "disk"))
	t.Cleanup(m.cutPower)
	m.boot()
	return m
}

func architecture() string { return cmp.Or(os.Getenv("VM_ARCH"), "amd64") }

// foreignBusybox returns the image busybox with the program of the machine.
func foreignBusybox(root string) (v1.Image, error) {
	program, err := os.ReadFile(filepath.Join(root, "bin/busybox"))
	if err != nil {
		return nil, err
	}
	image, err := runtimetest.Image{Base: map[string]runtimetest.File{
		"/bin/busybox": {Content: program, Mode: 0o755}, "/bin/sh": {Link: "busybox"}, "/bin/sleep": {Link: "busybox"},
	}}.Build()
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config.Architecture = architecture()
	return mutate.ConfigFile(image, config)
}

func (m *machine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) bootFile(name string) string {
	m.t.Helper()
	found, _ := filepath.Glob(filepath.Join(m.root, "boot", name+"-*"))
	if len(found) != 1 {
		m.t.Fatalf("want one %s, found %q", name, found)
	}
	return found[0]
}

func (m *machine) boot() {
	m.t.Helper()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	m.check(err)
	_, m.port, _ = net.SplitHostPort(free.Addr().String())
	m.check(free.Close())
	program, board, processor, console := "qemu-system-x86_64", "pc", "max", "ttyS0"
	if architecture() == "arm64" {
		program, board, processor, console = "qemu-system-aarch64", "virt", "cortex-a72", "ttyAMA0"
	}
	kernelArgs := "root=/dev/vda rw quiet panic=-1 mitigations=off net.ifnames=0 systemd.wants=systemd-networkd.service systemd.mask=timers.target"
	if m.selinux {
		kernelArgs += " security=selinux enforcing=1"
	}
	m.qemu = exec.Command(program, "-machine", board, "-accel", cmp.Or(os.Getenv("ACCEL"), "tcg,thread=multi"), "-cpu", processor, "-smp", "2", "-m", "1G",
		"-display", "none", "-no-reboot", "-serial", "file:"+filepath.Join(m.dir, "console"), "-kernel", m.bootFile("vmlinuz"), "-initrd", m.bootFile("initrd.img"),
		"-append", kernelArgs+" console="+console,
		"-drive", "file="+filepath.Join(m.dir, "disk")+",if=virtio,format=raw,cache=unsafe",
		"-device", "virtio-net-pci,netdev=ssh,romfile=", "-netdev", "user,id=ssh,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:"+m.port+"-:22")
	m.qemu.Stderr = m.t.Output()
	m.ended, err = runtimetest.Launch(m.qemu, "")
	m.check(err)
	m.until("systemctl is-system-running --wait")
}

// cutPower loses what the machine has not written to its disk.
func (m *machine) cutPower() {
	if m.ended != nil {
		_ = m.qemu.Process.Kill() // it may have exited
		<-m.ended
	}
}

func (m *machine) powerOff() {
	m.t.Helper()
	_, _ = m.try("systemctl poweroff") // the connection may end first
	select {
	case <-m.ended:
	case <-time.After(patience):
		m.t.Fatal("the machine does not power off")
	}
}

func (m *machine) try(script string) (string, error) {
	cmd := exec.CommandContext(m.t.Context(), "ssh", "-F", "none", "-i", filepath.Join(m.dir, "key"), "-p", m.port, "-o", "StrictHostKeyChecking=no",
		"-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", "ConnectTimeout=10", "-o", "KexAlgorithms=curve25519-sha256", "root@127.0.0.1", "sh -e")
	cmd.Stdin = strings.NewReader("{\n" + script + "\n} </dev/null")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a shell script in the machine, and returns its output.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	m.check(err)
	return out
}

// until repeats a script until it succeeds.
func (m *machine) until(script string) {
	m.t.Helper()
	began := time.Now()
	for _, err := m.try(script); err != nil; _, err = m.try(script) {
		if time.Sleep(time.Second); time.Since(began) > patience {
			state, _ := m.try("picket get pods; picket status; journalctl --no-pager --unit=picketd --lines=40")
			console, _ := os.ReadFile(filepath.Join(m.dir, "console"))
			m.t.Fatalf("%v\n%s\n%s", err, state, labtest.Tail(string(console), 20))
		}
	}
	m.t.Logf("%5.1f s  %s", time.Since(began).Seconds(), strings.SplitN(script, "\n", 2)[0])
}

// expect checks the output of a script.
func (m *machine) expect(script, want string) {
	m.t.Helper()
	if got := m.run(script); got != want {
		m.t.Errorf("%s: got %q, want %q", script, got, want)
	}
}
