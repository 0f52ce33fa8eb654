//go:build ansible

package ansible

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
)

// checkFirewalld puts the interface of host-02 into a zone that is not the default one, and has site open the ports there.
func (f *fleet) checkFirewalld() {
	f.t.Helper()
	m := f.machines[1]
	m.Run(`cd /usr/share/polkit-1/actions && cp org.fedoraproject.FirewallD1.server.policy.choice org.fedoraproject.FirewallD1.policy &&
		systemctl start dbus && systemd-run --unit=firewalld firewalld --nofork --nopid`) // the package's script selects this policy
	m.Eventually("firewall-cmd --state")
	m.Run("firewall-cmd --permanent --zone=work --add-interface=host0 && firewall-cmd --reload")
	args := []string{twoDoors, "--limit=host-02", "--tags=picket_firewall"}
	if out := f.play("site", append(args, "--check")...); !f.changed(out) || accepts(m, "9746") {
		f.t.Errorf("check mode must report the closed ports, and not open them:\n%s", out)
	}
	f.play("site", twoDoors, "--limit=host-02", noSettling, "--extra-vars=picket_programs=~/next")
	if !accepts(m, "9745") || !accepts(m, "9746") || accepts(m, "9747") {
		f.t.Errorf("want the ports 9745 and 9746 open, and 9747 closed: %s", m.Run("firewall-cmd --list-all --zone=work"))
	}
	m.Run("firewall-cmd --reload && firewall-cmd --zone=work --query-port=9745/udp")
	if out := f.play("site", args...); f.changed(out) {
		f.t.Errorf("a second run changes firewalld:\n%s", out)
	}
}

// checkJoin adds the machine that was removed as host-04: behind ufw, from the signed repository, by a token, and without picket_pki_dir.
func (f *fleet) checkJoin() {
	f.t.Helper()
	m := f.machines[2]
	m.Run(`mv /usr/local/bin/picket* /usr/bin && rm -r /etc/systemd/system/picket* && dpkg --purge picket
		ufw allow 22/tcp && ufw --force enable`)
	f.giveImage(m)
	f.shell("picket/bin/picket pki renewer --admit --dir=prod/pki")
	f.play("site", twoDoors, "--limit=host-01,host-02", noSettling, "--extra-vars=picket_programs=~/next")
	token := strings.TrimSpace(f.machines[0].Eventually("picket token create 2>/dev/null"))
	inventory := "picket:\n  hosts: {host-04: {ansible_host: " + m.Address + "}}\n" +
		"  vars: {picket_repository: '" + f.serveRepository() + "', picket_repository_key: ~/www/picket.asc, picket_join_token: TOKEN}\n"
	defer f.write("inventory.yml", f.shell("cat inventory.yml"))

	f.write("inventory.yml", strings.Replace(inventory, "TOKEN", token[:len(token)-9], 1))
	out := f.play("site", "--check", "--diff")
	out += f.failSite("token", "-vvv", "--diff")
	f.write("inventory.yml", strings.Replace(inventory, "TOKEN", token, 1))
	out += f.play("site", "-vvv", "--diff", noSettling)
	if part := token[:len(token)-9]; strings.Contains(out+m.Run("journalctl"), part) {
		f.t.Error("Ansible's output or the host's journal has the token")
	}
	f.picket("wait", "node/host-04", "--for=condition=Ready")
	if !accepts(m, "9745") || !accepts(m, "9746") || accepts(m, "9747") {
		f.t.Errorf("want the ports 9745 and 9746 open, and 9747 closed: %s", m.Run("ufw status"))
	}
	if out := f.play("site", noSettling); f.changed(out) {
		f.t.Errorf("a second run changes something:\n%s", out)
	}
}

// serveRepository signs the repositories of dist with a new key, serves them to the machines, and returns their URL.
func (f *fleet) serveRepository() string {
	f.t.Helper()
	f.shell(`gpg --batch --passphrase '' --quick-generate-key packages ed25519 sign never
		mkdir www && cp picket/dist/*.deb picket/dist/*.rpm www
		SIGNING_KEY=packages picket/packaging/repositories www`)
	server := httptest.NewUnstartedServer(http.FileServer(http.Dir(f.dir + "/www")))
	listener, err := net.Listen("tcp", labtest.ControllerAddress+":0")
	if err != nil {
		f.t.Fatal(err)
	}
	_ = server.Listener.Close()
	server.Listener = listener
	server.Start()
	f.t.Cleanup(server.Close)
	return server.URL
}

// accepts reports whether the controller can connect to a TCP port of the machine.
func accepts(m *labtest.Machine, port string) bool {
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(m.Address, port), 3*time.Second)
	return err == nil && conn.Close() == nil
}
