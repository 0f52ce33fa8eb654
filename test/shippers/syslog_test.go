//go:build ansible

package shippers

import (
	"encoding/base64"
	"os"
	"regexp"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// syslogServer accepts only clients with a certificate of its authority.
const syslogServer = `@version: current
log {
  source {
    syslog(ip("` + labtest.ControllerAddress + `") port(6514) transport(tls) keep-hostname(yes) use-dns(no)
      tls(ca-file("prod/ca.crt") cert-file("server.crt") key-file("server.key")));
  };
  destination { file("received" template("$HOST $PROGRAM $MESSAGE\n")); };
  flags(flow-control);
};
`

// syslogCertificates also writes stranger.crt, which has the hosts' key but not the authority's signature.
const syslogCertificates = `issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
signed="-CA prod/ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
issue -subj /CN=authority -keyout ca.key -out prod/ca.crt
issue -subj /CN=server -keyout server.key -out server.crt $signed -addext subjectAltName=IP:` + labtest.ControllerAddress + `
issue -subj /CN=hosts -keyout prod/tls.key -out prod/tls.crt $signed
openssl req -x509 -subj /CN=hosts -key prod/tls.key -out stranger.crt`

// syslogImage may name an archive of the recipe's image. Otherwise the tests make an image from Debian 12's syslog-ng.
var syslogImage = os.Getenv("PICKET_SYSLOG_NG")

// syslog returns the shipper, with the Secret that the page writes. It moves the page's two files to the directory page.
func syslog(f *fleet) shipper {
	f.t.Helper()
	const (
		nothingRead = "syslogng_journal_open is 0"
		notAccepted = "the server accepts no lines"
	)
	f.giveSyslogImages()
	f.write("server.conf", syslogServer)
	f.write("received", "")
	f.shell(syslogCertificates)
	f.shell(f.printed("cd ~/prod && mkdir"))
	f.shell("mv prod/manifests page")
	encoded := func(file string) string { return base64.StdEncoding.EncodeToString([]byte(f.read(file))) }
	s := shipper{
		name:         "logs-syslog",
		secret:       f.read("page/tls.yaml"),
		startBackend: f.startSyslogServer,
		received:     func() string { return f.read("received") },
		acceptedFile: "/counters/accepted",
		badForProbe: []badChange{
			{"a wrong certificate", encoded("prod/tls.crt"), encoded("stranger.crt"), notAccepted},
			{"a wrong address", "port(6514)", "port(6515)", notAccepted},
		},
		badForCheck: []badChange{
			{"a wrong path", "mountPath: /run/log,", "mountPath: /run/logs,", nothingRead},
			{"a wrong journal mount", "{path: /run/log,", "{path: /run/lock,", nothingRead},
		},
	}
	s.filter = func(manifest string) string {
		return f.replace(manifest, "systemd-journal(); };", `systemd-journal(); }; filter { level(warning..emerg) and program("nginx"); };`)
	}
	s.checkData = func() { f.checkSyslogData(s) }
	return s
}

func (f *fleet) giveSyslogImages() {
	f.t.Helper()
	exporter, err := runtimetest.NodeExporterImage()
	f.must(err)
	f.giveImage("docker.io/prom/node-exporter:v1.9.1", exporter)
	if syslogImage != "" {
		f.giveArchive(syslogImage)
		return
	}
	image, err := runtimetest.SyslogNGImage()
	f.must(err)
	f.giveImage("docker.io/balabit/syslog-ng:4.12.0", image)
}

func (f *fleet) startSyslogServer() (stop func()) {
	f.t.Helper()
	const command = `LD_LIBRARY_PATH=$(echo "$0"/lib/*-linux-gnu "$0"/usr/lib/*-linux-gnu "$0"/usr/lib/syslog-ng | tr ' ' :) \
		exec "$0"/usr/sbin/syslog-ng --foreground --stderr --no-caps --module-path "$0"/usr/lib/syslog-ng/[0-9]* \
		--cfgfile "$PWD"/server.conf --persist-file "$PWD"/server.persist --control "$PWD"/server.ctl --pidfile "$PWD"/server.pid`
	return f.start("backend.log", "sh", "-c", command, f.debian(""))
}

func (f *fleet) checkSyslogData(s shipper) {
	f.t.Helper()
	for _, m := range f.machines {
		// The long line exceeds the server's limit of 64 KiB.
		m.Run(`printf 'SYSLOG_IDENTIFIER=shop\nMESSAGE=a long line %070000d\n' 0 | logger --journald && logger --tag shop the next line`)
	}
	for _, m := range f.machines {
		f.expectReceived(s, `(?m)^`+m.Name+` shop a long line 0+$`)
		f.expectReceived(s, `(?m)^`+m.Name+` shop the next line$`)
		f.expectReceived(s, `(?m)^`+m.Name+` picketd `)
		f.expectReceived(s, `(?m)^`+m.Name+` logs-syslog logs-syslog tests the server$`)
	}
	for _, own := range regexp.MustCompile(`(?m)^\S+ syslog-ng .*`).FindAllString(s.received(), -1) {
		f.t.Errorf("the shipper sends its own log: %s", own)
	}
	f.machines[0].Run("test ! -e /var/log/journal") // the journal would become persistent
}

func TestSyslogShipperStopsBadChanges(t *testing.T) {
	onFleet(t, func(f *fleet) { f.testBadChanges(syslog(f)) })
}

func TestSyslogShipperDelivers(t *testing.T) {
	if syslogImage == "" {
		t.Fatal("this test needs the recipe's version of syslog-ng: set PICKET_SYSLOG_NG=$(scripts/syslog-ng-image)")
	}
	onFleet(t, func(f *fleet) { f.testDelivery(syslog(f)) })
}

// A server may reject a host after the handshake, as with TLS 1.3. The shipper then counts its lines as written, and on an idle host it has
// only a few errors.
func TestSyslogShipperNoticesALateRejection(t *testing.T) {
	onFleet(t, func(f *fleet) {
		s := syslog(f)
		s.startBackend()
		wrong := s.badForProbe[0]
		manifest := f.replace(f.manifest(s), ", no-tlsv13", "")
		f.shell(site + " -e picket_manifests= -e picket_prometheus_url=")
		before := f.containers()
		out := f.withFile(f.replace(manifest, wrong.old, wrong.new), "! picket apply -f FILE --wait")
		f.expect(out, wrong.cause)
		f.expectOneChanged(wrong.name, before)
	})
}

// The gate's test. It deploys the files that the page writes, with a short soak time.
func TestSyslogShipperFromThePage(t *testing.T) {
	onFleet(t, func(f *fleet) {
		s := syslog(f)
		s.startBackend()
		f.startPrometheus("2s")
		good := f.withShortSoak(f.read("page/logs-syslog.yaml")) + "---\n" + s.secret
		f.write("prod/manifests/shipper.yaml", good)
		f.shell(site)
		f.startNumbering()

		wrong := s.badForProbe[0]
		before := f.containers()
		bad := f.replace(f.replace(good, wrong.old, wrong.new), `progress-deadline: "60"`, `progress-deadline: "20"`)
		out := f.withFile(bad, "! picket apply -f FILE --wait")
		f.expect(out, wrong.cause)
		f.expectOneChanged(wrong.name, before)
		f.expectAllNumbers(s)
		s.checkData()
	})
}
