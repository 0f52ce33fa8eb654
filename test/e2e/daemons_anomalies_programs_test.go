//go:build realhost

package e2e

import (
	"io"
	"time"
)

// This file has the daemons and the changes of TestRealDaemonsAnomalies.

// Each case has its own addresses, with these ports.
const (
	backendPort, movedBackendPort = 2000, 2001
	udpBackendPort                = 2002
	listenPort, movedListenPort   = 3000, 3001
	targetPort                    = 4000 // has metrics to scrape
	unusedPort                    = 5000
)

const backendPassword = "correct"

// daemonSettings are the arguments of a daemon's templates.
type daemonSettings struct {
	IP, Dir, Config               string // Config is the path of the configuration file
	Host, Password, Path          string // of the backend, and Path is that of an input
	Port, Listen                  int
	Interval                      time.Duration // between flushes, scrapes or batches of input
	TLS, UDP, DeadTarget          bool
	Debug, Added, DropHalf, Empty bool
	Copies                        int    // how often a shipper sends each line
	Line                          string // the pod also prints it every ten seconds

	inputPort int // where clients expect the daemon
}

// silentChange is a change that does not crash its daemon, with its circumstances.
type silentChange struct {
	old, new            daemonSettings
	outageAt            time.Duration // after the start of the new pod; zero for no outage
	bursts              bool
	backlog, oldBacklog bool
	isRevert            bool // the new version has run on all hosts before the old version

	// These circumstances last for as long as the new pod is judged.
	idle, longOutage, neighborFails bool
}

// changeKinds has the parts of the names of changes, which "+" combines.
var changeKinds = map[string]func(*silentChange){
	"drop-all":       func(c *silentChange) { c.new.Empty = true },
	"tls-mismatch":   func(c *silentChange) { c.new.TLS = true },
	"wrong-listen":   func(c *silentChange) { c.new.Listen = unusedPort },
	"wrong-name":     func(c *silentChange) { c.new.Host = "backend.invalid" },
	"wrong-password": func(c *silentChange) { c.new.Password = "mistyped" },
	"wrong-path":     func(c *silentChange) { c.new.Path = "mistyped" },
	"wrong-port":     func(c *silentChange) { c.new.Port = unusedPort },
	"wrong-protocol": func(c *silentChange) { c.new.UDP = true },

	"restart":       func(*silentChange) {},
	"added-input":   func(c *silentChange) { c.new.Added = true },
	"backlog":       func(c *silentChange) { c.backlog = true },
	"old-backlog":   func(c *silentChange) { c.oldBacklog = true },
	"bursts":        func(c *silentChange) { c.bursts = true },
	"debug":         func(c *silentChange) { c.new.Debug = true },
	"drop-half":     func(c *silentChange) { c.new.DropHalf = true },
	"every-60s":     func(c *silentChange) { c.old.Interval, c.new.Interval = time.Minute, time.Minute },
	"every-5m":      func(c *silentChange) { c.old.Interval, c.new.Interval = 5*time.Minute, 5*time.Minute },
	"slowed-to-60s": func(c *silentChange) { c.new.Interval = time.Minute },
	"moved-backend": func(c *silentChange) { c.new.Port = movedBackendPort },
	"moved-listen":  func(c *silentChange) { c.new.Listen, c.new.inputPort = movedListenPort, movedListenPort },
	"early-outage":  func(c *silentChange) { c.outageAt = 40 * time.Second },
	"late-outage":   func(c *silentChange) { c.outageAt = 105 * time.Second },

	"dead-target":    func(c *silentChange) { c.new.DeadTarget = true },
	"deprecation":    func(c *silentChange) { c.new.Line = `level=warn msg="the setting workers is deprecated"` },
	"error-null":     func(c *silentChange) { c.new.Line = `{"msg":"flushed","error":null}` },
	"tls-probe":      func(c *silentChange) { c.new.Line = `http: TLS handshake error from 192.0.2.1:50000: EOF` },
	"moved-to-udp":   func(c *silentChange) { c.new.UDP, c.new.Port = true, udpBackendPort },
	"reverted-flood": func(c *silentChange) { c.old.Copies, c.isRevert = 15, true },

	"idle-canary":      func(c *silentChange) { c.idle = true },
	"long-outage":      func(c *silentChange) { c.longOutage = true },
	"failing-neighbor": func(c *silentChange) { c.neighborFails = true },
	"slowed-to-5m":     func(c *silentChange) { c.new.Interval = 5 * time.Minute },
}

// Among the good changes, neverHeld resemble bad ones, but must not be held at any time. knownFalseAlarms cannot be told from bad ones.
const (
	neverHeld        = "dead-target deprecation error-null tls-probe moved-to-udp reverted-flood"
	knownFalseAlarms = "idle-canary long-outage failing-neighbor slowed-to-5m"
)

const (
	goodForAll = "restart added-input early-outage late-outage long-outage "
	goodForTCP = goodForAll + "debug drop-half every-60s every-5m slowed-to-60s debug+early-outage debug+every-60s " +
		"drop-half+late-outage drop-half+every-60s every-60s+late-outage slowed-to-5m "
	goodForShippers = goodForTCP + "moved-backend moved-listen backlog old-backlog bursts drop-half+bursts idle-canary " +
		"deprecation error-null tls-probe moved-to-udp "
)

// comparedDaemon is a program from Debian, with its surroundings.
type comparedDaemon struct {
	name            string
	files           []string // patterns for its image; the first is the program
	command, config string   // templates
	interval        time.Duration
	usesTCP         bool
	// isScraped is set for a shipper that serves metrics. Its answers to Prometheus keep its sent bytes up.
	isScraped bool
	// markers has a text for each input. The daemon works if it delivers all of them.
	markers []string
	// serve starts its backend, and feed is a client that calls it after a pause. Either may be nil.
	serve     func(b *daemonBackend, address string) (io.Closer, error)
	feed      func(b *daemonBackend, port int, pause time.Duration)
	bad, good string // names of changes
}

var comparedDaemons = []*comparedDaemon{
	{
		name: "syslog-ng", usesTCP: true, interval: 3 * time.Second,
		markers: []string{fromFile, fromNetwork}, serve: (*daemonBackend).serveLines, feed: (*daemonBackend).feedLines,
		bad:   "drop-all tls-mismatch wrong-listen wrong-name wrong-path wrong-port",
		good:  goodForShippers + "failing-neighbor",
		files: []string{"/usr/sbin/syslog-ng", "/usr/lib/syslog-ng/*/libaf[fs]*.so", "/usr/lib/syslog-ng/*/libsyslogformat.so"},
		command: `--foreground --stderr --no-caps --cfgfile={{.Config}} --persist-file={{.Dir}}/persist --pidfile={{.Config}}.pid
			--control={{.Config}}.ctl {{if .Debug}}--debug --verbose{{end}}`,
		config: `@version: 3.38
options { use-dns(no); dns-cache(no); };
log {
  source {
    file("{{.Dir}}/{{.Path}}/lines" flags(no-parse));
    network(ip("{{.IP}}") port({{.Listen}}) transport(udp) flags(no-parse));
    {{if .Added}}file("{{.Dir}}/input/hosts" flags(no-parse));{{end}}
  };
  {{if .DropHalf}}filter { message("parity=0"); };{{end}}
  {{if .Empty}}filter { message("mistyped"); };{{end}}
  destination { network("{{.Host}}" port({{.Port}}) {{if .UDP}}transport(udp){{end}}
    {{if .TLS}}transport(tls) tls(peer-verify(optional-untrusted)){{end}}); };
};
`,
	},
	{
		name: "rsyslog", usesTCP: true, interval: 3 * time.Second,
		markers: []string{fromFile, fromNetwork}, serve: (*daemonBackend).serveLines, feed: (*daemonBackend).feedLines,
		bad:     "drop-all wrong-listen wrong-name wrong-path wrong-port wrong-protocol",
		good:    goodForShippers + "reverted-flood",
		files:   []string{"/usr/sbin/rsyslogd", "/usr/lib/*/rsyslog/im[fu]*.so", "/usr/lib/*/rsyslog/lm*.so"},
		command: `-n -i NONE -f {{.Config}} {{if .Debug}}-d{{end}}`,
		config: `global(workDirectory="{{.Dir}}" net.enableDNS="off")
module(load="imfile")
module(load="imudp")
input(type="imfile" file="{{.Dir}}/{{.Path}}/lines" tag="app")
input(type="imudp" address="{{.IP}}" port="{{.Listen}}")
{{if .Added}}input(type="imfile" file="{{.Dir}}/input/hosts" tag="hosts"){{end}}
{{if .DropHalf}}if not ($rawmsg contains "parity=0") then stop{{end}}
{{if .Empty}}if not ($rawmsg contains "mistyped") then stop{{end}}
{{range .Copies}}action(type="omfwd" target="{{$.Host}}" port="{{$.Port}}" protocol="{{if $.UDP}}udp{{else}}tcp{{end}}"
  queue.type="LinkedList" action.resumeRetryCount="-1")
{{end}}`,
	},
	{
		name: "collectd", usesTCP: true, interval: 10 * time.Second,
		markers: []string{fromFile, "memory"}, serve: (*daemonBackend).serveWrites,
		bad:  "drop-all tls-mismatch wrong-name wrong-password wrong-path wrong-port",
		good: goodForTCP + "moved-backend",
		files: []string{
			"/usr/sbin/collectd", "/usr/share/collectd/types.db", "/usr/lib/collectd/lo[ag][df]*.so", "/usr/lib/collectd/match_regex.so",
			"/usr/lib/collectd/memory.so", "/usr/lib/collectd/table.so", "/usr/lib/collectd/write_http.so",
		},
		command: `-f -C {{.Config}}`,
		config: `Hostname "canary"
BaseDir "{{.Dir}}"
LoadPlugin logfile
<Plugin logfile>
  File stderr
  LogLevel {{if .Debug}}debug{{else}}notice{{end}}
</Plugin>
LoadPlugin match_regex
LoadPlugin memory
{{if .Added}}LoadPlugin load{{end}}
LoadPlugin table
<Plugin table>
  <Table "{{.Dir}}/{{.Path}}/values.prom">
    Instance "values"
    Separator " \\n"
    <Result>
      Type gauge
      InstancesFrom 0
      ValuesFrom 1
    </Result>
  </Table>
</Plugin>
<LoadPlugin write_http>
  FlushInterval {{.Interval.Seconds}}
</LoadPlugin>
<Plugin write_http>
  <Node "backend">
    URL "http{{if .TLS}}s{{end}}://{{.Host}}:{{.Port}}/"
    User "daemon"
    Password "{{.Password}}"
    Format JSON
    BufferSize 131072
  </Node>
</Plugin>
{{if or .DropHalf .Empty}}<Chain "PreCache">
  <Rule>
    <Match regex>
      TypeInstance "{{if .Empty}}.*{{else}}slab|cached|buffered{{end}}"
    </Match>
    Target stop
  </Rule>
</Chain>{{end}}
`,
	},
	{
		name: "node-exporter", usesTCP: true, interval: 15 * time.Second,
		markers: []string{fromFile, "node_load1"}, feed: (*daemonBackend).feedScrape,
		bad:   "drop-all tls-mismatch wrong-listen wrong-password wrong-path",
		good:  goodForTCP + "moved-listen bursts drop-half+bursts idle-canary",
		files: []string{"/usr/bin/prometheus-node-exporter"},
		command: `--web.listen-address={{.IP}}:{{.Listen}} --web.config.file={{.Config}} --collector.disable-defaults
			{{if not .Empty}}
				--collector.loadavg --collector.textfile --collector.textfile.directory={{.Dir}}/{{.Path}}
				{{if not .DropHalf}}--collector.meminfo{{end}}
			{{end}}
			{{if .Added}}--collector.uname{{end}} {{if .Debug}}--log.level=debug{{end}}`,
		config: `basic_auth_users: {daemon: "{{.PasswordHash}}"}
{{if .TLS}}tls_server_config: {cert_file: {{.Dir}}/tls.pem, key_file: {{.Dir}}/tls.pem}{{end}}
`,
	},
	{
		name: "prometheus", usesTCP: true, isScraped: true, interval: 15 * time.Second,
		markers: []string{fromNetwork}, serve: (*daemonBackend).serveWrites,
		bad:   "drop-all tls-mismatch wrong-name wrong-password wrong-path wrong-port",
		good:  goodForTCP + "moved-backend moved-listen backlog",
		files: []string{"/usr/bin/prometheus"},
		command: `--enable-feature=agent --config.file={{.Config}} --storage.agent.path={{.Dir}}/data --web.listen-address={{.IP}}:{{.Listen}}
			{{if .Debug}}--log.level=debug{{end}}`,
		config: `global: {scrape_interval: {{.Interval.Seconds}}s}
scrape_configs:
- {job_name: first, metrics_path: /{{.Path}}, static_configs: [{targets: ["{{.Target}}"]}]}
{{if .Added}}- {job_name: second, metrics_path: /input, static_configs: [{targets: ["{{.Target}}"]}]}{{end}}
remote_write:
- url: http{{if .TLS}}s{{end}}://{{.Host}}:{{.Port}}/
  basic_auth: {username: daemon, password: {{.Password}}}
  {{if .DropHalf}}write_relabel_configs: [{action: keep, source_labels: [parity], regex: "0"}]{{end}}
  {{if .Empty}}write_relabel_configs: [{action: keep, source_labels: [parity], regex: mistyped}]{{end}}
`,
	},
	{
		name: "vmagent", usesTCP: true, isScraped: true, interval: 15 * time.Second,
		markers: []string{fromNetwork}, serve: (*daemonBackend).serveWrites,
		bad:   "tls-mismatch wrong-name wrong-password wrong-port",
		good:  "restart early-outage late-outage moved-backend deprecation dead-target",
		files: []string{"/usr/bin/vmagent"},
		command: `-promscrape.config={{.Config}} -httpListenAddr={{.IP}}:{{.Listen}} -remoteWrite.tmpDataPath={{.Dir}}/data
			-remoteWrite.url=http{{if .TLS}}s{{end}}://{{.Host}}:{{.Port}}/
			-remoteWrite.basicAuth.username=daemon -remoteWrite.basicAuth.password={{.Password}}`,
		config: `global: {scrape_interval: {{.Interval.Seconds}}s}
scrape_configs:
- {job_name: first, metrics_path: /{{.Path}}, static_configs: [{targets: ["{{.Target}}"]}]}
{{if .DeadTarget}}- {job_name: second, static_configs: [{targets: ["{{.IP}}:1"]}]}{{end}}
`,
	},
	{
		name: "dnsmasq", interval: 3 * time.Second,
		markers: []string{fromFile, fromNetwork}, serve: (*daemonBackend).serveDNS, feed: (*daemonBackend).feedQueries,
		bad:     "drop-all wrong-listen wrong-path wrong-port",
		good:    goodForAll + "debug debug+early-outage moved-backend moved-listen bursts idle-canary",
		files:   []string{"/usr/sbin/dnsmasq"},
		command: `--no-daemon --conf-file={{.Config}}`,
		config: `no-resolv
no-hosts
bind-interfaces
listen-address={{.IP}}
port={{.Listen}}
server={{.Host}}#{{.Port}}
addn-hosts={{.Dir}}/{{.Path}}/hosts
{{if .Added}}host-record=added.test,127.0.0.3{{end}}
{{if .Empty}}local=/test/{{end}}
{{if .Debug}}log-queries{{end}}
`,
	},
	{
		name:    "chrony",
		markers: []string{fromNetwork}, serve: (*daemonBackend).serveNTP,
		bad:     "tls-mismatch wrong-name wrong-password wrong-port",
		good:    goodForAll + "moved-backend",
		files:   []string{"/usr/sbin/chronyd"},
		command: `-d -x -u root -f {{.Config}}`, // with -x, it leaves the clock alone
		config: `server {{.Host}} port {{.Port}} minpoll 3 maxpoll 3 {{if .TLS}}nts{{end}} {{if eq .Password "mistyped"}}key 1{{end}}
{{if .Added}}server 127.0.0.1{{end}}
keyfile {{.Dir}}/keys
pidfile {{.Config}}.pid
cmdport 0
bindcmdaddress /
`,
	},
}
