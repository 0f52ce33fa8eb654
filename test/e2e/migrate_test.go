//go:build realhost

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const alertsPage = "../../docs/alerts.md"

// movedDaemon is a real daemon as its user has run it before. In its arguments and files, PORT is its port and MISTAKE is a bad change.
type movedDaemon struct {
	name, arguments, mistake string
	files                    map[string]string
	works                    func(m *migration, h *lab.Host) error
}

const syslogConfig = `@version: 3.38
MISTAKE
log { source { network(port(PORT) flags(no-parse)); }; destination { pipe("/dev/stdout" template("$MSG\n")); }; };
`

var movedDaemons = []movedDaemon{
	{
		name: "exporter-line", mistake: "--no-such-flag", works: (*migration).exportsMetrics,
		arguments: "exporter-line -d --net=host --pid=host -v /:/host:ro,rslave prom/node-exporter:v1.9.1 --path.rootfs=/host --web.listen-address=:PORT MISTAKE",
	},
	{
		name: "exporter-compose", mistake: ", --no-such-flag", works: (*migration).exportsMetrics, arguments: "--from-compose compose.yaml",
		files: map[string]string{"compose.yaml": `services: {exporter-compose: {image: "prom/node-exporter:v1.9.1", ports: ["PORT:9100"], command: [--log.level=infoMISTAKE]}}`},
	},
	{
		name: "syslog-line", mistake: "typo", works: (*migration).receivesLogs, files: map[string]string{"syslog-ng.conf": syslogConfig},
		arguments: "syslog-line -p PORT:PORT -v ./syslog-ng.conf:/etc/syslog-ng/syslog-ng.conf balabit/syslog-ng:3.38.1 --no-caps",
	},
	{
		name: "syslog-compose", mistake: "typo", works: (*migration).receivesLogs, arguments: "--from-compose compose.yaml",
		files: map[string]string{"conf/syslog-ng.conf": syslogConfig, "compose.yaml": `services:
  syslog-compose: {image: "balabit/syslog-ng:3.38.1", command: --no-caps, network_mode: host, volumes: ["./conf:/etc/syslog-ng:ro"]}`},
	},
	{
		name: "installed", mistake: "typo: true", works: (*migration).runsOnHost, arguments: "--from-compose compose.yaml",
		files: map[string]string{"texts/a.prom": "from_config_map 1\n", "web.yml": "http_server_config: {http2: true}\nMISTAKE\n", "compose.yaml": `services:
  installed:
    image: localhost/picket-host
    mem_limit: 96m
    volumes: ["./texts:/mnt:ro"]
    secrets: [web]
    command: [sh, -c, "setsid sleep SECONDS & exec DEBIAN/usr/bin/prometheus-node-exporter --web.listen-address=:PORT
      --web.config.file=/run/secrets/web --collector.textfile.directory=/mnt"]
secrets: {web: {file: web.yml}}`},
	},
}

// migration is the move of one daemon.
type migration struct {
	*realFleet
	movedDaemon
	port, dir, debian string
}

// Real daemons run on three hosts from one command each, a bad change of each is undone, and the chat gets the cause.
func TestRealMovedDaemons(t *testing.T) {
	f := newJoinedFleetWith(t, lab.Options{PrivateCNI: true}) // its mounts propagate, and it has its own /run
	debian, err := runtimetest.DebianDir()
	exporter, exporterErr := runtimetest.NodeExporterImage()
	shipper, shipperErr := runtimetest.SyslogNGImage()
	f.Must(errors.Join(err, exporterErr, shipperErr))
	f.pushImage("prom/node-exporter:v1.9.1", exporter)
	f.pushImage("balabit/syslog-ng:3.38.1", shipper)
	f.Run(f.Hosts[0], "", "protect")
	f.setDefaults(`"wave-soak": "3s, 0s", "max-restarts": "1"`)
	chat := f.startAlerting(debian)
	var running sync.WaitGroup
	for i, d := range movedDaemons {
		running.Go(func() {
			t.Run(d.name, func(t *testing.T) {
				m := &migration{realFleet: &realFleet{f.For(t)}, movedDaemon: d, port: fmt.Sprint(19100 + i), dir: t.TempDir(), debian: debian}
				m.move(chat)
			})
		})
	}
	running.Wait()
}

func (m *migration) move(chat func() string) {
	door := m.Hosts[0]
	m.create("")
	m.awaitWorking()
	spared := m.Run(door, "", "get", "pods", "-l", "app="+m.name, "--field-selector=spec.nodeName!=host-02", "-o", "jsonpath={..containerID}")

	m.Run(door, m.create(m.mistake, "--dry-run=client", "-o", "yaml"), "apply", "-f", "-")
	message := regexp.MustCompile(`default/` + m.name + ` was rolled back.*revision 2 failed on host-02: container ` + m.name + ` exited with code \d`)
	m.Eventually("the chat has the rollback and its cause", func() error {
		if messages := chat(); !message.MatchString(messages) {
			time.Sleep(time.Second)
			return errors.New(messages + m.Run(door, "", "why", "ds/"+m.name))
		}
		return nil
	})
	m.awaitWorking()
	if now := m.Run(door, "", "get", "pods", "-l", "app="+m.name, "--field-selector=spec.nodeName!=host-02", "-o", "jsonpath={..containerID}"); now != spared {
		m.T.Errorf("the bad change has restarted other hosts than the canary: %s, then %s", spared, now)
	}
	m.Run(door, "", "delete", "daemonset", m.name)
	m.Until("no process is left", func() bool { return m.name != "installed" || len(m.leftovers()) == 0 })
}

// create writes the daemon's files and runs picket create daemonset.
func (m *migration) create(mistake string, flags ...string) string {
	fill := strings.NewReplacer("PORT", m.port, "MISTAKE", mistake, "DEBIAN", m.debian, "SECONDS", childSeconds).Replace
	for name, text := range m.files {
		path := filepath.Join(m.dir, name)
		m.Must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(fill(text)), 0o644)))
	}
	var stderr strings.Builder
	cmd := m.Hosts[0].Picket(m.T.Context(), slices.Concat([]string{"create", "daemonset"}, flags, strings.Fields(fill(m.arguments)))...)
	cmd.Dir, cmd.Stderr = m.dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		m.T.Fatalf("%v: %s", err, &stderr)
	}
	return string(out)
}

func (m *migration) awaitWorking() {
	for _, h := range m.Hosts {
		m.Eventually("it works on "+h.Name, func() error { return m.works(m, h) })
	}
}

// onHost runs picket on a host for its own pod.
func (m *migration) onHost(h *lab.Host, command string, args ...string) (string, error) {
	pod, err := m.Try(h, "", "get", "pods", "-l", "app="+m.name, "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={.items[0].metadata.name}")
	if err != nil {
		return "", err
	}
	return m.Try(h, "", append([]string{command, pod}, args...)...)
}

func (m *migration) hasMetric(h *lab.Host, name string) error {
	client := &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DialContext: m.Hosts[0].Dial, DisableKeepAlives: true}}
	text, err := fetch(client, "http://"+net.JoinHostPort(h.Address.String(), m.port)+"/metrics")
	if err == nil && !strings.Contains(string(text), "\n"+name) {
		err = errors.New(name + " is missing")
	}
	return err
}

func (m *migration) exportsMetrics(h *lab.Host) error {
	return m.hasMetric(h, "node_memory_MemTotal_bytes")
}

func (m *migration) receivesLogs(h *lab.Host) error {
	conn, err := m.Hosts[0].Dial(m.T.Context(), "tcp", net.JoinHostPort(h.Address.String(), m.port))
	if err != nil {
		return err
	}
	fmt.Fprintln(conn, "hello", h.Name)
	conn.Close()
	return m.hasLogged(h, "hello "+h.Name)
}

func (m *migration) hasLogged(h *lab.Host, text string) error {
	log, err := m.onHost(h, "logs")
	if err == nil && !strings.Contains(log, text) {
		err = fmt.Errorf("the log lacks %q: %s", text, log)
	}
	return err
}

// runsOnHost checks that the program has its files, its limit and its log, and that the host does not see the files.
func (m *migration) runsOnHost(h *lab.Host) error {
	const script = `cat /sys/fs/cgroup/memory$(grep :memory: /proc/self/cgroup | cut -d: -f3)/memory.limit_in_bytes 2>/dev/null ||
		cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/memory.max; touch /mnt/new 2>/dev/null && echo writable; ls /mnt`
	out, err := m.onHost(h, "exec", "--", "sh", "-c", script)
	if want := fmt.Sprintln(96<<20) + "a.prom\n"; err == nil && out != want {
		err = fmt.Errorf("the limit and the files are %q, want %q", out, want)
	}
	if _, visible := os.Stat(fmt.Sprintf("/proc/%d/root/mnt/a.prom", h.PID())); visible == nil {
		m.T.Fatal("the host sees the program's files")
	}
	if children := len(m.leftovers()); children != len(m.Hosts) {
		err = errors.Join(err, fmt.Errorf("%d children run, want one on each host", children))
	}
	return errors.Join(err, m.hasMetric(h, "from_config_map 1"), m.hasLogged(h, "Listening on"))
}

// childSeconds distinguishes the children of this process's test from those of another run.
var childSeconds = fmt.Sprint(1e8 + os.Getpid())

// leftovers returns the children that the program of the host has detached from itself.
func (m *migration) leftovers() []string {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	return slices.DeleteFunc(files, func(file string) bool {
		line, _ := os.ReadFile(file)
		return string(line) != "sleep\x00"+childSeconds+"\x00"
	})
}

// startAlerting runs Prometheus with picket's rules, and Alertmanager with the manual's configuration, in the first host's network. The
// result returns what the chat has received, one message on each line.
func (f *realFleet) startAlerting(debian string) func() string {
	door, dir := f.Hosts[0], f.T.TempDir()
	var listener net.Listener
	f.Must(runtimetest.InNetwork(door.Namespace, func() (err error) {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	}))
	var mu sync.Mutex
	var messages string
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		messages += string(body) + "\n"
		fmt.Fprint(w, "ok")
	})}
	go server.Serve(listener)
	f.T.Cleanup(func() { server.Close() })

	routes, err := recipes.Block(alertsPage, "route:")
	rules, pathErr := filepath.Abs("../../deploy/prometheus/picket-rules.yml")
	scraping := fmt.Sprintf(`{global: {scrape_interval: 2s, evaluation_interval: 2s}, rule_files: [%q],
alerting: {alertmanagers: [{static_configs: [{targets: ["127.0.0.1:9093"]}]}]},
scrape_configs: [{job_name: picket, http_sd_configs: [{url: "http://%s:9747/sd"}]}]}`, rules, door.Address)
	routes = strings.Replace(routes, "https://chat.example.com", "http://"+listener.Addr().String(), 1)
	f.Must(errors.Join(err, pathErr, os.WriteFile(dir+"/alertmanager.yml", []byte(routes), 0o600), os.WriteFile(dir+"/prometheus.yml", []byte(scraping), 0o600)))
	for _, line := range []string{
		"prometheus --config.file=prometheus.yml --storage.tsdb.path=series --web.listen-address=127.0.0.1:9090",
		"prometheus-alertmanager --config.file=alertmanager.yml --storage.path=alerts --web.listen-address=127.0.0.1:9093 --cluster.listen-address=",
	} {
		// Debian's Alertmanager reads its default templates from /usr/share.
		cmd := exec.Command("unshare", "--mount", "sh", "-c", `mount --bind "$0/usr/share" /usr/share && exec "$0"/usr/bin/`+line, debian)
		var log strings.Builder
		cmd.Dir, cmd.Stderr = dir, &log
		ended, err := runtimetest.Launch(cmd, door.Namespace)
		f.Must(err)
		f.T.Cleanup(func() {
			cmd.Process.Kill()
			if <-ended; f.T.Failed() {
				f.T.Log(line, labtest.Tail(log.String(), 5))
			}
		})
	}
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		return messages
	}
}
