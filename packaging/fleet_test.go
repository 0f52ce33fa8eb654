//go:build packages

package packaging

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/recipes"
)

// TestFleet creates a fleet of three machines with the README's commands. A fourth machine boots with a token file, and gets its network later.
func TestFleet(t *testing.T) {
	files := t.TempDir()
	copyPackage(t, files)
	network := startSwitch(t)
	var hosts []container
	for i := 1; i <= 3; i++ {
		host := bootWith(t, files, disk{prepare: fmt.Sprintf("echo host-0%d >etc/hostname", i)})
		network.plug(t, host, i)
		host.run(t, fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0 && ip link set eth0 up && ip route add default via 10.0.0.254", i))
		host.run(t, "dpkg --install /files/picket.deb")
		hosts = append(hosts, host)
	}
	door := hosts[0]

	began := time.Now()
	printed := regexp.MustCompile(`(?m)^ +picket join (\S+)$`).FindStringSubmatch(door.run(t, inReadme(t, "picket init")))
	if printed == nil {
		t.Fatal("picket init prints no join command")
	}
	token := printed[1]
	for _, host := range hosts[1:] {
		host.run(t, strings.Replace(inReadme(t, "picket join"), "TOKEN", token, 1))
	}
	t.Logf("a fleet of three after %.1f s", time.Since(began).Seconds())
	const countReady = "picket --kubeconfig=/root/picket-fleet/admin.kubeconfig get nodes | grep --count ' Ready ' || true"
	if ready := door.run(t, countReady); ready != "3" {
		t.Errorf("%s hosts are Ready after the three commands", ready)
	}
	for _, host := range hosts {
		host.until(t, "picket status | grep 'Nothing is wrong'")
		if restarts := host.run(t, "systemctl is-active --quiet picketd && systemctl show --value --property NRestarts picketd"); restarts != "0" {
			t.Errorf("systemd has restarted picketd %s times", restarts)
		}
	}

	late := bootWith(t, files, disk{wants: []string{"systemd-networkd.service", "picketd.service"}, prepare: `
		echo host-04 >etc/hostname
		dpkg --root="$PWD" --install ` + filepath.Join(files, "picket.deb") + `
		printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n' >etc/systemd/network/00-eth0.network
		rm -rf etc/systemd/system/network-online.target.wants
		echo ` + token + ` >etc/picket/join-token`})
	late.until(t, "picket status | grep 'join-token.*10.0.0.1:9746'")
	network.plug(t, late, 4)
	door.until(t, "picket get node host-04 -o wide | grep ' Ready .* 10.0.0.100 '")
	late.until(t, "picket status | grep 'Nothing is wrong' && test ! -e /etc/picket/join-token")
}

func inReadme(t *testing.T, text string) string {
	t.Helper()
	command, err := recipes.Command("../README.md", "Install", text)
	if err != nil {
		t.Fatal(err)
	}
	return command
}

// until repeats a shell command in the container until it succeeds.
func (c container) until(t *testing.T, script string) {
	t.Helper()
	c.run(t, "for attempt in $(seq 240); do if "+script+"; then exit; fi; sleep 0.5; done; picket status; exit 1")
}

// networkSwitch is the process that holds a network namespace with a bridge and a DHCP server.
type networkSwitch int

func startSwitch(t *testing.T) networkSwitch {
	t.Helper()
	dir := t.TempDir()
	config := "interface lan\nstart 10.0.0.100\nend 10.0.0.100\noption subnet 255.255.255.0\noption router 10.0.0.254\n" +
		"lease_file " + dir + "/leases\npidfile " + dir + "/pid\n"
	if err := os.WriteFile(filepath.Join(dir, "udhcpd.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-ec", `ip link add lan type bridge; ip address add 10.0.0.254/24 dev lan; ip link set lan up; touch leases; echo up
		exec busybox udhcpd -f -a 100 udhcpd.conf`)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("the switch does not start: %v", err)
	}
	return networkSwitch(cmd.Process.Pid)
}

// plug connects a container to a port of the switch. Its interface eth0 is down and has no address.
func (s networkSwitch) plug(t *testing.T, c container, port int) {
	t.Helper()
	command(t, "nsenter", "--net", "--target", fmt.Sprint(s), "sh", "-ec",
		`ip link add "$0" type veth peer name eth0 netns "$1"; ip link set "$0" master lan up`,
		fmt.Sprint("port", port), fmt.Sprintf("/proc/%d/root/proc/%s/ns/net", c.supervisor, c.leader))
}
