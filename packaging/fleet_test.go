//go:build packages

package packaging

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
	"github.com/picketd/picket/test/tutorial"
)

// TestFleet follows the tutorial on three hosts, and runs the example for syslog-ng. Then a fourth machine boots with a token file, and
// gets its network later.
func TestFleet(t *testing.T) {
	t.Parallel()
	site := newSite(t, onlyIPv4)
	r := reader{hosts: map[string]labtest.Container{}}
	for n := 1; n <= 3; n++ {
		r.hosts[fmt.Sprint("host-0", n)] = site.newHost(t, n)
	}
	door := r.hosts["host-01"]

	var installed time.Time
	joined := 0
	r.followPage(t, readTutorial(t), func(step tutorial.Step) {
		switch {
		case strings.Contains(step.Script, "apt-get install"):
			installed = time.Now()
		case strings.Contains(step.Script, "picket join"):
			if joined += len(step.Hosts); joined == 2 {
				t.Logf("a fleet of three after %.1f s", time.Since(installed).Seconds())
				const countReady = "picket --kubeconfig=/root/picket-fleet/admin.kubeconfig get nodes | grep --count ' Ready ' || true"
				if ready := door.Run(t, countReady); ready != "3" {
					t.Errorf("%s hosts are Ready after the three commands", ready)
				}
			}
		}
	})
	if joined != 2 {
		t.Fatalf("the tutorial joins %d hosts, want 2", joined)
	}
	r.shipLogs(t)
	r.updateShipper(t)
	for _, host := range r.hosts {
		host.Until(t, "picket status | grep 'Nothing is wrong'")
		if restarts := host.Run(t, "systemctl is-active --quiet picketd && systemctl show --value --property NRestarts picketd"); restarts != "0" {
			t.Errorf("systemd has restarted picketd %s times", restarts)
		}
	}

	late := labtest.BootContainer(t, site.files, labtest.Disk{Wants: []string{"systemd-networkd.service", "picketd.service"}, Prepare: `
		echo host-04 >etc/hostname
		dpkg --root="$PWD" --install ` + filepath.Join(site.files, "picket.deb") + `
		printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n' >etc/systemd/network/00-eth0.network
		rm -rf etc/systemd/system/network-online.target.wants
		echo ` + r.token + ` >etc/picket/join-token`})
	late.Until(t, "picket status | grep 'join-token.*10.0.0.1:9746'")
	site.network.plug(t, late, 4)
	door.Until(t, "picket get node host-04 -o wide | grep ' Ready .* 10.0.0.100 '")
	late.Until(t, "picket status | grep 'Nothing is wrong' && test ! -e /etc/picket/join-token")

	door.Run(t, `age-keygen -o backup.key && age-keygen -y backup.key >/etc/picket/backup.recipients &&
		systemctl enable --now picket-backup.timer && systemctl start picket-backup.service &&
		picket restore /var/backups/picket/fleet-[1-7].backup --identity=backup.key --dry-run`)

	pull, err := recipes.Block("../docs/git.md", "git clone")
	if err != nil {
		t.Fatal(err)
	}
	const commit = `git -C repo add . && git -C repo -c user.name=test -c user.email=test@localhost commit --quiet -m test`
	door.Run(t, "git init --quiet repo && touch repo/README && "+commit+" && "+strings.Replace(pull, "URL", "$PWD/repo", 1))
	door.Run(t, "picket create configmap pulled --dry-run=client -o yaml >repo/pulled.yaml && "+commit+" && systemctl start picket-pull.service")
	door.Until(t, "picket get configmap pulled && systemctl is-active picket-pull.timer")

	host := r.hosts["host-03"]
	host.Run(t, "picket reset --yes")
	host.Nothing(t, "ls /etc/picket/pki; ctr --namespace picket containers list --quiet")
	host.Until(t, "picket status | grep 'Nothing is wrong'")
	door.Run(t, "picket delete node host-03")
	host.Run(t, "picket join "+door.Run(t, "picket token create --host=host-03 2>/dev/null"))
	host.Until(t, "picket status | grep 'Nothing is wrong'")
}
