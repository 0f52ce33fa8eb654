//go:build ansible

package ansible

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/runtimetest"
)

// cgroupsOf is where the machines' cgroups are, in every hierarchy that systemd uses. They are all that the machines have outside of the
// one that runtimetest.Machine makes.
const cgroupsOf = "picket-ansible-test"

// controllerAddress is on the network of the example in docs/ansible.md.
const controllerAddress = "10.0.0.254"

// machine is a system with systemd, containerd and sshd of its own. Its /usr is this one's, with the packages of scripts/test-packages.sh.
type machine struct {
	t             *testing.T
	name, address string
	dir, key      string // of all that it has; the private key that opens it
}

// network makes the bridge that the machines are on, and this side of it.
func network(t *testing.T) {
	must(t, "ip", "link", "add", "machines", "type", "bridge")
	must(t, "ip", "address", "add", controllerAddress+"/24", "dev", "machines")
	must(t, "ip", "link", "set", "machines", "up")
}

// powerSupply runs the machine $1 in the directory $2. With --keep-unit, systemd-nspawn exits with code 133 when the machine reboots. The
// script then starts it again, but not while the file "broken" exists. nspawn makes cgroups beside its own, so each boot gets another.
const powerSupply = `boot=0
while :; do
	boot=$((boot + 1))
	(
		for root in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
			if [ -e $root/cgroup.procs ]; then mkdir -p $root/$0/$1-$boot && echo 0 >$root/$0/$1-$boot/cgroup.procs || exit; fi
		done
		exec systemd-nspawn --quiet --register=no --keep-unit --link-journal=no --machine=$1 --directory=$2/root --network-bridge=machines \
			--system-call-filter='@keyring bpf' --console=pipe --boot
	)
	[ $? = 133 ] || exit
	while [ -e $2/broken ]; do sleep 0.2; done
	ip link delete vb-$1 2>/dev/null
done`

// boot starts a machine.
func boot(t *testing.T, name, address, dir, key string) *machine {
	t.Helper()
	m := &machine{t: t, name: name, address: address, dir: filepath.Join(dir, name), key: key}
	root := filepath.Join(m.dir, "root")
	debian, err := runtimetest.DebianDir()
	m.check(err)
	m.furnish(root)
	m.configurePackages(root, debian)
	at := func(name string) string { return filepath.Join(m.dir, name) }
	layers := fmt.Sprintf("lowerdir=/usr:%s/usr,upperdir=%s,workdir=%s", debian, at("usr"), at("work"))
	if err := unix.Mount("overlay", filepath.Join(root, "usr"), "overlay", 0, layers); err != nil {
		t.Fatalf("cannot make /usr of %s: %v", name, err)
	}
	log, err := os.Create(at("console"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("sh", "-c", powerSupply, cgroupsOf, name, m.dir)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1"), log, log
	if _, err := runtimetest.Launch(cmd, ""); err != nil {
		t.Fatal(err)
	}
	return m
}

// furnish makes the machine's disk, but for /usr: a copy of /etc with no service but three, and nothing else of this machine.
func (m *machine) furnish(root string) {
	m.t.Helper()
	const units = "etc/systemd/system"
	for _, dir := range []string{"dev", "proc", "run", "sys", "tmp", "usr", "root/.ssh", "var/lib/dpkg", "var/log"} {
		m.check(os.MkdirAll(filepath.Join(root, dir), 0o755))
	}
	for _, dir := range []string{"bin", "lib", "lib64", "sbin"} {
		m.check(os.Symlink("usr/"+dir, filepath.Join(root, dir)))
	}
	must(m.t, "cp", "-a", "/etc", root)
	must(m.t, "cp", "-a", "/var/lib/dpkg", filepath.Join(root, "var/lib"))
	m.check(os.RemoveAll(filepath.Join(root, units)))
	m.check(os.MkdirAll(filepath.Join(root, units, "multi-user.target.wants"), 0o755))
	m.check(errors.Join(os.MkdirAll(filepath.Join(m.dir, "work"), 0o755), os.MkdirAll(filepath.Join(m.dir, "usr"), 0o755)))

	passwd, err := os.ReadFile("/etc/passwd")
	m.check(err)
	public, err := os.ReadFile(m.key + ".pub")
	m.check(err)
	id := make([]byte, 16)
	_, _ = rand.Read(id) // never fails
	for name, text := range map[string]string{
		"etc/fstab":                            "",
		"etc/hostname":                         m.name + "\n",
		"etc/hosts":                            "127.0.0.1 localhost\n",
		"etc/machine-id":                       hex.EncodeToString(id) + "\n",
		"etc/passwd":                           string(passwd) + "sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin\n",
		"etc/systemd/network/10-host0.network": "[Match]\nName=host0\n[Network]\nAddress=" + m.address + "/24\n",
		"root/.ssh/authorized_keys":            string(public),
		units + "/sshd.service": "[Service]\nRuntimeDirectory=sshd\n" +
			"ExecStartPre=-/usr/bin/ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/picket\n" + // after a reboot, the key exists
			"ExecStart=/usr/sbin/sshd -D -e -f /dev/null -h /etc/ssh/picket -o 'Subsystem=sftp internal-sftp'\n",
	} {
		m.check(os.WriteFile(filepath.Join(root, name), []byte(text), 0o600))
	}
	for _, name := range []string{"etc/passwd", "etc/hosts", "etc/systemd/network/10-host0.network"} { // read by others than root
		m.check(os.Chmod(filepath.Join(root, name), 0o644))
	}
	for unit, from := range map[string]string{"containerd": "/lib/systemd/system", "systemd-networkd": "/lib/systemd/system", "sshd": "/" + units} {
		m.check(os.Symlink(filepath.Join(from, unit+".service"), filepath.Join(root, units, "multi-user.target.wants", unit+".service")))
	}
}

// configurePackages does what the installation of sudo, ufw and firewalld would do. sudo has the secure_path of RHEL, and apt has no sources.
func (m *machine) configurePackages(root, debian string) {
	m.t.Helper()
	must(m.t, "sh", "-ec", `cd "$0"
		rm -rf etc/apt etc/sudoers etc/sudoers.d
		mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d etc/apt/sources.list.d var/cache/apt/archives/partial var/lib/apt/lists/partial ../usr/lib
		cp -r "$1"/etc/firewalld "$1"/etc/ufw "$1"/etc/default "$1"/etc/pam.d etc
		cp -r "$1"/lib/ufw ../usr/lib
		cp "$1"/usr/share/ufw/iptables/*.rules "$1"/usr/share/ufw/ufw.conf etc/ufw
		printf 'Defaults !fqdn, !pam_session, secure_path=/sbin:/bin:/usr/sbin:/usr/bin\nroot ALL=(ALL) ALL\n' >etc/sudoers
		chmod 440 etc/sudoers`, root, debian)
}

func (m *machine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("cannot make %s: %v", m.name, err)
	}
}

// try runs a command in the machine.
func (m *machine) try(command string) (string, error) {
	out, err := exec.Command("ssh", "-i", m.key, "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR",
		"-o", "ConnectTimeout=5", "root@"+m.address, command).CombinedOutput()
	return string(out), err
}

func (m *machine) run(command string) string {
	m.t.Helper()
	out, err := m.try(command)
	if err != nil {
		m.t.Fatalf("%s: %s: %v\n%s", m.name, command, err, out)
	}
	return out
}

// eventually runs a command until it succeeds.
func (m *machine) eventually(command string) string {
	m.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		out, err := m.try(command)
		if err == nil {
			return out
		}
		if time.Now().After(deadline) {
			console, _ := os.ReadFile(filepath.Join(m.dir, "console"))
			m.t.Fatalf("%s: %s: %v\n%s\n%s", m.name, command, err, out, console)
		}
	}
}

// containers returns the picket's containers with their process ids.
func (m *machine) containers() string {
	m.t.Helper()
	return m.run("ctr --namespace picket tasks list | sort")
}

func must(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(command, " "), err, out)
	}
	return string(out)
}

// removeCgroups removes what the machines left.
func removeCgroups(t *testing.T) {
	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"} {
		dir := filepath.Join(root, cgroupsOf)
		if _, err := os.Stat(dir); err == nil {
			must(t, "find", dir, "-depth", "-type", "d", "-exec", "rmdir", "{}", ";")
		}
	}
}
