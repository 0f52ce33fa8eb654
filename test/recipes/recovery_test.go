//go:build realhost

package recipes

import (
	"encoding/base64"
	"errors"
	"regexp"
	"strings"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const passphrase = "a long passphrase"

// backUpWithKey writes backup.key, fleet.backup and fleet.hosts.
func backUpWithKey(r *reader) {
	const heading = "Take a backup"
	public := regexp.MustCompile(`age1\w+`).FindString(r.run(r.printedIn(recovery, heading, "age-keygen -o")))
	r.run(strings.Replace(r.printedIn(recovery, heading, "--recipient"), "age1...", public, 1))
	r.run(r.printedIn(recovery, heading, "fleet.hosts"))
}

func backUpAndRestore(r *reader) {
	const remove = "picket delete daemonset/web secret/login secret/unused"
	r.run(r.printed("asks for a passphrase"), passphrase, passphrase)
	r.run(remove)
	r.run(r.printedIn(recovery, "Restore a backup", "--dry-run"), passphrase)
	r.exits(1, "picket get daemonset/web")
	r.run(r.printedIn(recovery, "Restore a backup", "asks for the passphrase"), passphrase)
	r.webRuns()

	backUpWithKey(r)
	if files := r.run(Search(r.token, "fleet.backup")); files != "" {
		r.t.Error("a Secret is readable in the backup")
	}
	r.contains(r.run(r.printedIn(backupsDoc, "Read the Secrets of a backup", "age -d")), base64.StdEncoding.EncodeToString([]byte(r.token)))
	restore := r.printedIn(recovery, "Restore a backup", "--identity")
	diff := r.printedIn(backupsDoc, "Compare an object with a backup", "picket diff")
	r.run(remove)
	r.run(restore)
	r.webRuns()
	r.run(diff)
	r.run(`picket patch daemonset web -p '{"spec": {"revisionHistoryLimit": 3}}'`)
	r.exits(2, restore)
	r.contains(r.exits(1, diff), "revisionHistoryLimit: 3")
}

// replaceDisk installs a host again on an empty disk.
func replaceDisk(r *reader, h *lab.Host) {
	r.wipe(h)
	r.run(r.forHost(h, r.printedIn(certificatesDoc, "Issue a new host certificate", "pki host")))
	r.start(h)
}

func lostHost(r *reader) {
	replaceDisk(r, r.plain)
	r.webRuns()
	r.on(r.plain).until("picket get node host-07 --show-labels", "rack=r7")
	r.checkRoles()

	r.must(r.plain.Crash())
	r.on(r.door).run(r.printedIn(recovery, "A host is permanently lost", "delete node"))
	r.remove(r.plain)
	r.waitUntilDoors(false, r.identity(r.plain))
	r.run("picket rollout restart daemonset/web && picket rollout status daemonset/web && picket delete daemonset/web")
}

// reinstallAll loses all hosts and restores the backup on new ones. certify makes the files of a host.
func reinstallAll(r *reader, certify func(*lab.Host)) {
	const heading = "Rebuild a lost fleet"
	for _, h := range r.hosts {
		r.wipe(h)
		certify(h)
	}
	r.start(r.hosts[:2]...)
	r.contains(r.run(r.printedIn(proceduresDoc, heading, "get nodes")), "host-01", "host-02")
	r.run(r.printedIn(proceduresDoc, heading, "picket finish-upgrade"))
	r.run(r.printedIn(proceduresDoc, heading, "picket restore"))
	r.start(r.plain)
	r.webRuns()
	r.until("picket get node host-07 --show-labels", "rack=r7")
}

// allHostsLost also loses the authority's directory. The other case is a part of stolenAuthority.
func allHostsLost(r *reader) {
	backUpWithKey(r)
	old := r.identity(r.plain)
	r.run("rm -r picket-fleet hosts")
	r.run(r.printed("pki init"))
	r.run(r.printed("pki user"))
	r.env = append(r.env, strings.TrimPrefix(r.printed("export "), "export "))
	reinstallAll(r, func(h *lab.Host) {
		saved := strings.Fields(r.run("grep " + h.Name + " fleet.hosts"))
		example := r.printed("--door=" + saved[2])
		r.run(strings.NewReplacer(r.door.Name, saved[0], r.door.Address.String(), saved[1]).Replace(example))
	})
	r.waitUntilDoors(false, old)
	r.isRefused("admin.kubeconfig")

	// Ansible also creates a fleet with offline certificates, so its users run the same commands.
	r.run(r.printedIn(recovery, "Rebuild with Ansible", "picket finish-upgrade"))
	r.run(r.printedIn(recovery, "Rebuild with Ansible", "picket restore"))
}

func lostAuthority(r *reader) {
	old := r.identity(r.plain)
	r.run("rm -r picket-fleet hosts && cp " + pkiDir(r.plain) + "/{ca.crt,gossip.keys} .")
	r.env = append(r.env, "PICKET_KUBECONFIG=ana.kubeconfig")
	r.until(r.printed("picket status"), "Nothing is wrong")
	r.run(r.printed("pki init"))
	r.run(r.printed("cat ca.crt"))
	r.run(r.printed("cp gossip.keys"))
	followRotation(r, "next", r.printed("rotate-ca"), "add --forget-unknown")
	r.run(r.printed("pki user"))

	// The new directory does not guess a role.
	r.contains(r.exits(1, r.addressed("picket pki host host-07 --address=10.0.0.7 --dir=next --out=hosts/host-07")), "--door=false")
	followRotation(r, "next", r.printed("--forget-unknown"), "is the only CA")
	r.waitUntilDoors(false, old)
	r.isRefused("admin.kubeconfig")
	r.webRuns()
}

func removeHost(r *reader) {
	r.on(r.plain).run(r.printed("picket leave"))
	labtest.Eventually(r.t, patience, "picketd ends", func() error {
		if r.plain.PID() != 0 {
			return errors.New("it runs")
		}
		return nil
	})
	if files := r.run(Search(r.password, r.plain.Dir, r.plain.Dir+"/run/pods")); files != "" {
		r.t.Errorf("the pod's Secret is still in %s", files)
	}
	r.on(r.door).run(r.printed("delete node"))
	r.remove(r.plain)
	r.waitUntilDoors(false, r.identity(r.plain))
	r.run("picket delete daemonset/web")
}
