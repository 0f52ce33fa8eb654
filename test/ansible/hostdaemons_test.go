//go:build ansible

package ansible

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	goruntime "runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const (
	monitoringPage = "../../docs/logs-and-metrics.md"
	applyCrowdSec  = "picket apply -f /usr/share/picket/examples/host/crowdsec.yaml"
	// stockSSHPort is that of an sshd with Debian's unit and configuration. The machine's own sshd has neither.
	stockSSHPort = "2222"
)

// monitoredHost is a fleet of one machine. A Prometheus on the controller scrapes its daemons.
type monitoredHost struct {
	*labtest.Machine
	t      *testing.T
	debian string // has the packages of scripts/test-packages.sh
}

// The recipes for node-exporter and CrowdSec run as printed, from the package.
func TestHostMetricsAndFailedLogins(t *testing.T) {
	besideOthers(t)
	crowdsec := labtest.UnpackCrowdSec(t)
	if !labtest.OnController(t) {
		return
	}
	h := newMonitoredHost(t)
	t.Cleanup(h.logPodsAfterFailure)
	h.startPrometheus()
	h.checkNodeExporter()

	h.InstallCrowdSec(h.printed("mkdir -p /etc/crowdsec"), crowdsec)
	h.startStockSSH()
	h.checkVolatileJournal()
	h.checkPersistentJournal()
}

func newMonitoredHost(t *testing.T) *monitoredHost {
	h := &monitoredHost{t: t}
	dir, err := os.MkdirTemp("", "") // not t.TempDir: the machine runs until the process ends
	h.must(err)
	h.debian, err = runtimetest.DebianDir()
	h.must(err)
	key := filepath.Join(dir, "key")
	labtest.Exec(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	h.Machine = labtest.BootMachine(t, "host-01", "10.0.0.1", dir, key)
	labtest.Exec(t, "sh", "-c", `cp ../../dist/picket_*_"$0".deb "$1"`, goruntime.GOARCH, filepath.Join(h.Dir, "root/root/picket.deb"))
	h.Eventually("systemctl is-active containerd")
	h.Run("dpkg --install picket.deb && systemctl start picketd && picket init --cluster=prod --address=" + h.Address)
	return h
}

func (h *monitoredHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *monitoredHost) logPodsAfterFailure() {
	if h.t.Failed() {
		out, _ := h.Try("picket get pods --all-namespaces; tail -n 25 /var/log/pods/*/*/*.log") // an error is in the output
		h.t.Log(out)
	}
}

// printed returns a block of the page, from the line that begins with first.
func (h *monitoredHost) printed(first string) string {
	h.t.Helper()
	block, err := recipes.Block(monitoringPage, first)
	h.must(err)
	return block
}

// runPrinted runs such a block on the machine.
func (h *monitoredHost) runPrinted(first string) string {
	h.t.Helper()
	return h.Run("set -e\n" + h.printed(first))
}

// startPrometheus runs Debian's Prometheus with the manual's job for daemons.
func (h *monitoredHost) startPrometheus() {
	job, err := recipes.Block("../../docs/metrics.md", "- job_name: daemons")
	h.must(err)
	job = regexp.MustCompile(`(?m)^( +- url: http://)host-\d+(.*)`).ReplaceAllString(job, "${1}"+h.Address+"$2\n      refresh_interval: 2s")
	config := filepath.Join(h.Dir, "prometheus.yml")
	h.must(os.WriteFile(config, []byte("global: {scrape_interval: 5s}\nscrape_configs:\n"+job), 0o600))
	cmd := exec.Command(h.debian+"/usr/bin/prometheus", "--config.file="+config, "--storage.tsdb.path="+h.Dir+"/series", "--web.listen-address=127.0.0.1:9090")
	_, err = sandbox.Start(cmd, "", filepath.Join(h.Dir, "prometheus.log"))
	h.must(err)
}

// awaitSeries waits until a query has a series of the host's daemon.
func (h *monitoredHost) awaitSeries(daemon, query string) {
	h.t.Helper()
	labtest.Eventually(h.t, 2*time.Minute, query, func() error {
		out, err := exec.Command(h.debian+"/usr/bin/promtool", "query", "instant", "http://127.0.0.1:9090", query).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if !regexp.MustCompile(fmt.Sprintf(`daemonset=%q.* instance=%q`, daemon, h.Name)).Match(out) {
			return fmt.Errorf("no series of %s on %s: %s", daemon, h.Name, out)
		}
		return nil
	})
}

// checkUnprivileged checks the process of a program.
func (h *monitoredHost) checkUnprivileged(program string) {
	h.t.Helper()
	status := h.Run("cat /proc/$(pidof -s " + program + ")/status")
	for _, want := range []string{`Uid:\s+[1-9]`, `Gid:\s+[1-9]`, `CapBnd:\s+0+\n`, `CapEff:\s+0+\n`, `NoNewPrivs:\s+1`} {
		if !regexp.MustCompile(want).MatchString(status) {
			h.t.Errorf("the status of %s lacks %s:\n%s", program, want, status)
		}
	}
}

func (h *monitoredHost) checkNodeExporter() {
	exporter, err := runtimetest.NodeExporterImage()
	h.must(err)
	image, err := exporter.Build()
	h.must(err)
	name := strings.TrimSpace(h.Run("sed -n 's/^ *image: //p' /usr/share/picket/examples/host/node-exporter.yaml"))
	archive := filepath.Join(h.Dir, "exporter.tar")
	h.must(runtimetest.WriteArchive(archive, "docker.io/"+name, image))
	labtest.Exec(h.t, "install", "-D", "-t", filepath.Join(h.Dir, "root/var/lib/picket/images"), archive)

	h.runPrinted("picket apply -f /usr/share/picket/examples/host/node-exporter.yaml")
	h.Run("systemd-run --unit=backup false && mkdir /data && mount -t tmpfs -o size=1M data /data")
	for _, query := range []string{
		`node_scrape_collector_success{collector="systemd"} == 1`,
		`node_systemd_unit_state{name="picketd.service", state="active"} == 1`,
		`node_systemd_unit_state{name="backup.service", state="failed"} == 1`,
		`backup_succeeded == 1`,
		`node_uname_info{nodename="host-01"}`,
		`node_network_receive_bytes_total{device="host0"} > 0`,
		`node_filesystem_size_bytes{mountpoint="/data"} == 2^20`,
	} {
		h.awaitSeries("node-exporter", query)
	}
	h.checkUnprivileged("prometheus-node-exporter")
	h.Run("picket diff -f /usr/share/doc/picket/configs/examples/monitoring/node-exporter.yaml") // the path of earlier releases
}

func (h *monitoredHost) startStockSSH() {
	labtest.Exec(h.t, "cp", h.debian+"/lib/systemd/system/ssh.service", filepath.Join(h.Dir, "root/etc/systemd/system"))
	h.Run("cp /usr/share/openssh/sshd_config /etc/ssh && ln -s picket /etc/ssh/ssh_host_ed25519_key")
	h.Run("echo 'SSHD_OPTS=-p " + stockSSHPort + "' >/etc/default/ssh && systemctl daemon-reload && systemctl start ssh")
}

// failLogins gives the controller another address, and enters a wrong password six times from there.
func (h *monitoredHost) failLogins(from string) {
	h.t.Helper()
	h.must(sandbox.IP("", "address add "+from+"/24 dev machines"))
	var logins sync.WaitGroup
	for range 6 {
		logins.Go(func() {
			cmd := exec.Command("ssh", "-F", "none", "-b", from, "-p", stockSSHPort, "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
				"-o", "PreferredAuthentications=password", "-o", "NumberOfPasswordPrompts=1", "-o", "KexAlgorithms=curve25519-sha256", "root@"+h.Address)
			cmd.Env = append(os.Environ(), "SSH_ASKPASS=echo", "SSH_ASKPASS_REQUIRE=force") // the prompt is the password
			if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "Permission denied") {
				h.t.Errorf("the login from %s was not denied: %v: %s", from, err, out)
			}
		})
	}
	logins.Wait()
}

// awaitAlerts waits until the page's command lists alerts of the host for exactly these addresses.
func (h *monitoredHost) awaitAlerts(want ...string) {
	h.t.Helper()
	list := h.printed("picket -n kube-system exec ds/crowdsec")
	labtest.Eventually(h.t, 2*time.Minute, "CrowdSec's alerts", func() error {
		out, err := h.Try(list + " --output=json")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var alerts []struct {
			Host   string `json:"machine_id"`
			Source struct{ IP string }
		}
		if err := json.Unmarshal([]byte(out), &alerts); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var got []string
		for _, alert := range alerts {
			if alert.Host != h.Name {
				return fmt.Errorf("an alert is from %q", alert.Host)
			}
			got = append(got, alert.Source.IP)
		}
		slices.Sort(got)
		if got = slices.Compact(got); !slices.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

func (h *monitoredHost) checkVolatileJournal() {
	h.Run("test ! -e /var/log/journal")
	h.runPrinted(applyCrowdSec)
	h.awaitSeries("crowdsec", "up == 1")
	h.checkUnprivileged("crowdsec")
	h.Run("picket -n kube-system logs ds/crowdsec | grep 'push and pull to Central API disabled'")

	// The lines of an ordinary user must raise no alert.
	h.Run("yes 'Failed password for root from 192.0.2.1 port 22 ssh2' | head -n 20 | setpriv --reuid=nobody logger --tag=sshd")
	h.failLogins("10.0.0.201")
	h.awaitAlerts("10.0.0.201")
	h.awaitSeries("crowdsec", h.printed("cs_active_decisions"))
	h.Eventually("cd /var/lib/crowdsec-ssh && test position -nt etc/credentials.yaml") // the position has advanced since the start
}

// checkPersistentJournal also checks that CrowdSec keeps its alerts and its position, and that it recovers if journalctl exits.
func (h *monitoredHost) checkPersistentJournal() {
	h.Run("picket -n kube-system delete ds/crowdsec")
	h.Eventually("! pidof crowdsec journalctl")
	h.Run("mkdir /var/log/journal && systemd-tmpfiles --create --prefix=/var/log/journal && journalctl --flush")
	h.Run("ls /var/log/journal/*/system.journal && ! ls /run/log/journal/*/system.journal")
	h.Run("journalctl --rotate --vacuum-time=1us") // the first alert can now come only from the database
	h.failLogins("10.0.0.202")
	h.runPrinted(applyCrowdSec)
	h.awaitAlerts("10.0.0.201", "10.0.0.202")

	h.Run("journalctl --rotate")
	h.failLogins("10.0.0.203")
	h.awaitAlerts("10.0.0.201", "10.0.0.202", "10.0.0.203")

	h.Run("kill $(pgrep --parent $(pidof -s crowdsec) journalctl)")
	h.failLogins("10.0.0.204")
	h.awaitAlerts("10.0.0.201", "10.0.0.202", "10.0.0.203", "10.0.0.204")
}
