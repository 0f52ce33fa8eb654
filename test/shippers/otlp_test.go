//go:build ansible

package shippers

import (
	"encoding/base64"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// otlpBackend is a collector that prints the records of clients with the right password. Each resource has a line before its records.
const otlpBackend = `
extensions:
  basicauth: {htpasswd: {inline: "fleet:right-password"}}
receivers:
  otlp:
    protocols:
      http:
        endpoint: ` + labtest.ControllerAddress + `:4318
        tls: {cert_file: backend.crt, key_file: backend.key}
        auth: {authenticator: basicauth}
exporters:
  debug: {verbosity: normal, use_internal_logger: false, sampling_thereafter: 1}
service:
  extensions: [basicauth]
  pipelines:
    logs: {receivers: [otlp], exporters: [debug]}
  telemetry: {metrics: {level: none}}
`

const backendCertificate = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=backend -keyout backend.key -out backend.crt " +
	"-addext subjectAltName=IP:" + labtest.ControllerAddress

const otlpSecret = `apiVersion: v1
kind: Secret
metadata: {name: logs-otlp}
stringData: {username: fleet, password: right-password}
`

// talker is another daemon, whose log the shipper must send.
const talker = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: talker}
spec:
  selector: {matchLabels: {app: talker}}
  template:
    metadata: {labels: {app: talker}}
    spec:
      containers: [{name: main, image: "busybox:1", command: [sh, -c, "echo a line of a pod; exec sleep 86400"]}]
`

func otlp(f *fleet) shipper {
	f.t.Helper()
	collector := os.Getenv("PICKET_COLLECTOR")
	program, err := os.ReadFile(collector)
	if err != nil {
		f.t.Fatalf("PICKET_COLLECTOR must be the path that scripts/collector/build prints: %v", err)
	}
	f.shell(backendCertificate)
	f.write("backend.yaml", otlpBackend)
	// Like the official image, this one has only the program and the certificates of authorities.
	f.giveImage("docker.io/otel/opentelemetry-collector-contrib:0.149.0", runtimetest.Image{
		Config: v1.Config{User: "10001:10001", Entrypoint: []string{"/otelcol-contrib"}},
		Base:   map[string]runtimetest.File{"/otelcol-contrib": {Content: program, Mode: 0o755}},
		Files:  map[string]runtimetest.File{"/etc/ssl/certs/ca-certificates.crt": {Content: []byte(f.read("backend.crt"))}},
	})
	f.giveImage("docker.io/library/busybox:1", runtimetest.Image{})
	s := shipper{
		name:         "logs-otlp",
		secret:       otlpSecret,
		startBackend: func() func() { return f.start("backend.log", collector, "--config=backend.yaml") },
		received:     func() string { return f.read("backend.log") },
		acceptedFile: "/dev/shm/accepted",
		badForProbe: []badChange{
			{"a wrong password", "right-password", "wrong-password", "the backend accepts no records"},
			{"a wrong address", ":4318", ":4319", "the backend accepts no records"},
		},
		badForCheck: []badChange{
			{"a wrong path", "include: [/var/log/", "include: [/var/logs/", "otelcol_fileconsumer_open_files is 0"},
			{"a wrong journal mount", "{path: /run/log,", "{path: /run/lock,", "otelcol_receiver_accepted_log_records is 0"},
		},
	}
	s.filter = func(manifest string) string {
		return f.replace(manifest, "priority: debug", "priority: warning\n        units: [nginx]")
	}
	s.checkData = func() { f.checkOTLPData(s) }
	return s
}

func (f *fleet) checkOTLPData(s shipper) {
	f.t.Helper()
	f.withFile(talker, "picket apply -f FILE --wait")
	for _, m := range f.machines {
		// As on Debian, only a daemon's user and the group adm can read the file.
		m.Run("install -D --owner=www-data --group=adm --mode=640 /dev/null /var/log/shop/error.log && echo a line of a file >>/var/log/shop/error.log")
		m.Run("logger --size=6000 a long line of " + m.Name + " $(seq 1200)")
	}
	for _, m := range f.machines {
		resource := `ResourceLog .*host\.name=` + m.Name + `.*\nScopeLog.*\n`
		f.expectReceived(s, resource+`.*numbered line \d+ of `+m.Name)
		f.expectReceived(s, resource+`a line of a file`)
		f.expectReceived(s, resource+`a line of a pod`)
		f.expectReceived(s, `a long line of `+m.Name+` 1 .* 1200`)
	}
	f.expectReceived(s, `k8s\.pod\.name=talker-`)
	if count := strings.Count(s.received(), "\na line of a pod"); count != len(f.machines) {
		f.t.Errorf("the line of %d pods has arrived %d times", len(f.machines), count)
	}
	if strings.Contains(s.received(), "log.file.path=/var/log/pods/default_logs-otlp-") {
		f.t.Error("the shipper sends its own log")
	}
}

func TestOTLPShipperStopsBadChanges(t *testing.T) {
	onFleet(t, func(f *fleet) { f.testBadChanges(otlp(f)) })
}

// The backend's certificate is that of a private CA, which only the Secret has.
func TestOTLPShipperDelivers(t *testing.T) {
	onFleet(t, func(f *fleet) {
		s := otlp(f)
		f.shell(backendCertificate)
		s.secret += "data: {ca.crt: " + base64.StdEncoding.EncodeToString([]byte(f.read("backend.crt"))) + "}\n"
		f.testDelivery(s)
	})
}

// Users keep one source as the page says, and delete the receiver that they do not need.
func TestOTLPShipperWithOneSource(t *testing.T) {
	const (
		withoutJournal = `(?s:      journald:.*?body.MESSAGE)[^\n]*\n|journald, |.*otelcol_receiver_accepted_log_records.*\n`
		withoutFiles   = `(?s:      file_log:.*?type: container)[^\n]*\n|, file_log|.*otelcol_fileconsumer_open_files.*\n`
	)
	onFleet(t, func(f *fleet) {
		s := otlp(f)
		s.startBackend()
		f.shell(site + " -e picket_manifests=")
		f.startPrometheus("2s")
		for _, source := range []struct{ name, deleted, journalSetting, unitSetting string }{
			{name: "file", deleted: withoutJournal, unitSetting: "StandardOutput=append:/var/log/shop.log"},
			{name: "journal", deleted: withoutFiles, unitSetting: "StandardOutput=journal"},
			{name: "namespace", deleted: withoutFiles, journalSetting: "namespace: shop", unitSetting: "LogNamespace=shop"},
		} {
			manifest := f.replace(f.manifest(s), "priority: debug", "priority: debug\n        "+source.journalSetting)
			manifest = regexp.MustCompile(source.deleted).ReplaceAllString(manifest, "")
			// A team's own override replaces that of the recipe.
			manifest = regexp.MustCompile(`picket.io/overrides: .*`).ReplaceAllString(manifest, `picket.io/overrides: '[{nodes: role=db, spec: {hostPID: true}}]'`)
			for _, m := range f.machines {
				m.Run(fmt.Sprintf("systemd-run --property=%s sh -c 'while sleep 1; do echo a line for the %s | tr a-z A-Z; done'", source.unitSetting, source.name))
			}
			f.withFile(manifest, "picket apply -f FILE --wait --timeout=3m")
			f.expectReceived(s, "A LINE FOR THE "+strings.ToUpper(source.name)) // the journal has the command in lower case
		}
	})
}

// The page runs as it is printed, with its soak time and intervals.
func TestHostLogsPage(t *testing.T) {
	onFleet(t, func(f *fleet) {
		const maxTyped = 40
		s := otlp(f)
		s.startBackend()
		f.startPrometheus("15s")
		deploy, greet, spoil := f.printed("mkdir"), f.printed("ansible -i"), f.printed("login wrong")
		correct := f.printed("login right-password > ~/prod/manifests/login.yaml    #")
		login := strings.SplitAfter(f.printed("login()"), "\n")[0] // the user's shell keeps the function
		if typed := strings.Count(f.printed("picket:")+f.printed("scrape_configs:")+deploy+greet+spoil+correct, "\n"); typed > maxTyped {
			t.Errorf("the user types %d lines, want at most %d", typed, maxTyped)
		}

		f.shell(deploy + greet)
		for _, m := range f.machines {
			f.expectReceived(s, `"MESSAGE":"hello from the journal".*"_HOSTNAME":"`+m.Name)
		}

		f.startNumbering()
		before := f.containers()
		out, err := f.try(login + spoil)
		if err == nil {
			t.Fatalf("the wrong password has passed:\n%s", out)
		}
		for line := range strings.Lines(f.printed("revision 2 failed")) {
			f.expect(out, strings.Trim(line, " .\n"))
		}
		f.shell(login + correct)
		f.expectOneChanged("the wrong password", before)
		f.expectAllNumbers(s)
	})
}
