//go:build realhost

package recipes

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// runOnQuickStart runs a recipe on the door host-01 and the plain hosts host-02 and host-07. The shell is on the door.
func (c recipe) runOnQuickStart(t *testing.T) {
	f := &fleet{shell: newShell(t), password: rand.Text(), token: rand.Text()}
	f.lab = labtest.NewFleet(t, 7, lab.Options{Standalone: func(int) bool { return true }})
	f.door, f.plain = f.lab.Hosts[0], f.lab.Hosts[6]
	f.hosts, f.shell = []*lab.Host{f.door, f.lab.Hosts[1], f.plain}, f.on(f.door)
	f.write("bin/ssh", "#!/bin/bash\nPICKET_SOCKET="+f.lab.Dir+`/$1/run/picket.sock exec "${@:2}"`)
	for _, h := range f.hosts {
		f.must(h.Start(t.Context()))
	}
	invitation := suggested(f.run(f.addressed("picket init --cluster=prod --address=10.0.0.1")), "join")[0]
	for _, h := range f.hosts[1:] {
		f.on(h).run(invitation)
	}
	f.deploy()
	r := &reader{fleet: f, recipe: c, used: map[string]bool{}}
	c.test(r)
	r.isHealthy()
	r.checkDisks(r.token, r.hosts)
	r.checkAllUsed()
}

func (r *reader) isHealthy() {
	r.t.Helper()
	for _, h := range r.hosts {
		r.on(h).until("picket status", "Nothing is wrong")
	}
	r.webRuns()
}

// keepsContainer checks that steps end with a healthy fleet, in which web has not restarted.
func (r *reader) keepsContainer(steps func()) {
	r.t.Helper()
	const command = "picket get pods -o jsonpath={..containerID}"
	before := r.on(r.plain).run(command)
	steps()
	r.isHealthy()
	if after := r.on(r.plain).run(command); after != before {
		r.t.Errorf("the container was %s, and is %s", before, after)
	}
}

func rebuiltDoor(r *reader) {
	const heading = "Recover missing data"
	r.run("picket backup fleet.backup --without-secrets && cp fleet.backup good")
	r.keepsContainer(func() {
		r.wipe(r.door)
		r.must(r.door.Start(r.t.Context()))
		r.exits(2, "picket backup fleet.backup --without-secrets")
		r.run(r.printed("pki door"))
		r.exits(1, "picket status")
		r.until("! "+r.printed("picket status"), "missing DaemonSet/default/web")
		r.contains(r.exits(2, "picket backup fleet.backup --without-secrets"), "Kept fleet.backup", "picket recover")
		r.run("cmp fleet.backup good")
		r.contains(r.exits(1, r.printedIn(recovery, heading, "picket recover")), "nothing was changed")
		r.until("! picket recover --yes", "still missing: Secret/default/unused")
		r.run(r.printedIn(recovery, heading, "--accept-loss") + " --yes")
	})

	r.run("picket delete daemonset/web secret/login")
	list := r.run(r.printedIn(recovery, "Restore a snapshot", "--list") + " | grep -m 1 DaemonSet/default/web")
	restore := strings.Fields(r.printedIn(recovery, "Restore a snapshot", ".snapshot"))
	r.run(strings.Join(append(restore[:2], strings.Fields(list)[0]), " "))

	r.wipe(r.plain)
	r.must(r.plain.Start(r.t.Context()))
	r.until("! picket status", "unreachable since")
	r.run(r.printed("token create"))
	r.on(r.plain).until("picket get node host-07 --show-labels", "rack=r7")
}

// rebuiltFleet loses all hosts, and restores the backup into a new fleet.
func rebuiltFleet(r *reader) {
	backUpWithKey(r)
	r.run("mv picket-fleet lost")
	for _, h := range r.hosts {
		r.wipe(h)
	}
	for _, h := range r.hosts {
		r.must(h.Start(r.t.Context()))
	}
	invitation := suggested(r.run(r.printed("picket init")+r.addressed(" --address=10.0.0.1")), "join")[0]
	r.run(r.printed("picket restore"))
	for _, h := range r.hosts[1:] {
		r.on(h).run(invitation)
	}
	r.until("picket get node host-07 --show-labels", "rack=r7")
}

// replaceDoor loses host-01, and moves the shell to host-02, which makeDoor makes the door.
func replaceDoor(r *reader, makeDoor func()) {
	r.keepsContainer(func() {
		r.wipe(r.door)
		r.remove(r.door)
		r.door = r.hosts[0]
		r.shell = r.on(r.door)
		makeDoor()
		r.run(r.printedIn(recovery, "The only door is lost", "delete node"))
		r.until("! "+r.printedIn(recovery, "The only door is lost", "picket status"), "no reachable host has Secret/default/unused")
		r.run(r.printedIn(recovery, "Recover missing data", "--accept-loss") + " --yes")
	})
}

func lostDoor(r *reader) {
	replaceDoor(r, func() {
		r.until("! picket status", r.printed("pki door"))
		r.run(r.printed("pki door"))
	})

	const heading = "Renew a kubeconfig"
	authority, err := pki.ReadAuthority(r.path("picket-fleet"))
	r.must(err)
	issue := func(daysAgo int) {
		pair, err := authority.IssueUser(pki.User{Name: "ana", Role: pki.Viewer}, time.Now().AddDate(0, 0, -daysAgo))
		r.must(err)
		r.write("ana.kubeconfig", string(pki.FleetKubeconfig([]string{r.addressed("https://10.0.0.2:9746")}, authority.TrustedPEM(), pair, "prod", "ana")))
	}
	const use = "picket --kubeconfig=ana.kubeconfig get nodes"
	renew := r.printedIn(usersDoc, heading, "ana.kubeconfig")
	issue(335)
	r.contains(r.run(use), "Warning: the certificate of user ana expires on", "picket pki renew")
	issue(366)
	r.contains(r.exits(1, use), "the certificate of user ana expired on", renew)
	r.exits(1, "grep -v client-key-data ana.kubeconfig >public && picket pki renew public --dir=picket-fleet")
	r.run(renew)
	r.run("! " + use + " 2>&1 | grep Warning && " + use)
	r.contains(r.run(r.printedIn(usersDoc, heading, "your own contexts")), "admin (admin)")
	r.contains(r.run(r.printedIn(usersDoc, heading, "pki users")+" | tr -s ' '"), "ana viewer", "admin admin", "364d")

	r.run("picket config add picket-fleet/admin.kubeconfig")
	r.run(r.printed("config add"))
	r.contains(r.run("picket --context=prod get nodes"), "host-02")
}

func lostDoorAndAuthority(r *reader) {
	var token string
	replaceDoor(r, func() {
		r.run("mv picket-fleet stolen")
		r.until("! picket status", r.printed("picket init"))
		token = strings.Fields(suggested(r.run(r.printed("picket init")), "join --recover")[0])[3]
		r.contains(r.on(r.plain).exits(1, "picket join "+token), "add --recover")
		r.on(r.plain).run(strings.Replace(r.printed("picket join"), "TOKEN", token, 1))
	})
	r.isRefused(r.addressed("stolen/admin.kubeconfig --server=https://10.0.0.2:9746"))
	r.run("picket --kubeconfig=picket-fleet/admin.kubeconfig get secret login")

	// host-01 returns with a copy of the disk of host-07.
	clone := r.lab.Hosts[0]
	r.run(fmt.Sprintf("cd %s && cp -a pki state.key %s && install -D data/state.db %[2]s/data/state.db", r.plain.Dir, clone.Dir))
	r.must(clone.Configure(func(c map[string]any) { c["node.name"] = r.plain.Name }))
	r.must(clone.Start(r.t.Context()))
	r.until("! picket status", "picket reset")
	r.keepsContainer(func() {
		reset := r.printedIn(hostsDoc, "Reset a host", "picket reset")
		r.must(clone.Configure(func(c map[string]any) { c["node.name"] = "host-08" }))
		r.on(clone).exits(1, reset)
		r.on(clone).run(reset + " --yes")
		create, root := r.printedIn(hostsDoc, "Reset a host", "picket init"), r.on(clone).with("HOME="+r.t.TempDir())
		root.run(create + " --cluster=wrong && " + reset + " --yes")
		root.run(r.printedIn(hostsDoc, "Reset a host", "mv ") + " && " + create + " --cluster=right && " + reset + " --yes")
		r.contains(r.on(clone).run("picket get all,secrets -A && picket join "+token), "No resources", "host-08 has joined the fleet prod")
	})
}
