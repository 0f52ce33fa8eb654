//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// shipperConfig copies /logs/in to /logs/out. rsyslog keeps its position in the image's volume, and listens on PORT.
const shipperConfig = `global(workDirectory="/var/spool/rsyslog")
module(load="imfile")
module(load="imtcp")
input(type="imtcp" port="PORT")
input(type="imfile" file="/logs/HOST/in" tag="in" persistStateInterval="1" ruleset="copy")
template(name="line" type="string" string="%msg%\n")
ruleset(name="copy") { action(type="omfile" file="/logs/HOST/out" template="line") }
`

// shipperEntrypoint also counts its starts, in a file that is in no volume.
const shipperEntrypoint = `echo >>/starts; sed -i "s/HOST/$NODE/" /etc/rsyslog.conf; exec /usr/sbin/rsyslogd -n -i NONE -f /etc/rsyslog.conf`

const shipperProject = `name: shipper
services:
  shipper:
    image: shipper:stable
    pull_policy: always
    init: true
    network_mode: host
    environment: ["NODE={{.Node.Hostname}}"]
    volumes: ["%s:/logs"]
`

// dockerShipper is Debian's rsyslog in an image with a VOLUME and a HEALTHCHECK, which a compose file deploys.
type dockerShipper struct {
	*realFleet
	project, logs string
	lines         []string // that every host has got
}

// push gives the tag an image whose daemon listens on a port. The health check expects 5514.
func (s *dockerShipper) push(version, port string) {
	packages, err := runtimetest.DebianDir()
	s.Must(err)
	files, err := runtimetest.Programs(packages, "/usr/sbin/rsyslogd", "/usr/lib/*/rsyslog/imfile.so", "/usr/lib/*/rsyslog/imtcp.so", "/usr/lib/*/rsyslog/lm*.so")
	s.Must(err)
	files["/etc/rsyslog.conf"] = runtimetest.File{Content: []byte(strings.Replace(shipperConfig, "PORT", port, 1))}
	files["/version"] = runtimetest.File{Content: []byte(version)}

	image, err := runtimetest.Image{Files: files, Config: v1.Config{
		Entrypoint:  []string{"sh", "-c", shipperEntrypoint},
		Volumes:     map[string]struct{}{"/var/spool/rsyslog": {}},
		Healthcheck: &v1.HealthConfig{Test: []string{"CMD-SHELL", "netstat -lnt | grep -q :5514"}, Interval: 2 * time.Second},
	}}.Build()
	s.Must(err)
	s.Must(s.Registry.Push("shipper:stable", image))
}

func (s *dockerShipper) apply() (string, error) {
	out, err := s.Hosts[0].Picket(s.T.Context(), "apply", "--wait", "-f", s.project).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return string(out), nil
}

// expectEachLineOnce gives every host a further line, and fails if a daemon has lost its position.
func (s *dockerShipper) expectEachLineOnce(line string) {
	s.T.Helper()
	s.lines = append(s.lines, line)
	for _, h := range s.Hosts {
		s.Must(os.MkdirAll(filepath.Join(s.logs, h.Name), 0o755))
		in, err := os.OpenFile(filepath.Join(s.logs, h.Name, "in"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		s.Must(err)
		_, err = fmt.Fprintln(in, line)
		s.Must(err)
		s.Must(in.Close())

		var out []byte
		s.Until(h.Name+" ships "+line, func() bool {
			out, _ = os.ReadFile(filepath.Join(s.logs, h.Name, "out")) // it is missing at first
			return strings.HasSuffix(string(out), line+"\n")
		})
		if got, want := string(out), strings.Join(s.lines, "\n")+"\n"; got != want {
			s.T.Fatalf("%s has shipped %q, want %q", h.Name, got, want)
		}
	}
}

// inPod runs a script in the pod of a host.
func (s *dockerShipper) inPod(h *lab.Host, script string) (string, error) {
	pod, err := s.Try(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o", "name")
	if err != nil {
		return "", err
	}
	return s.Try(h, "", "exec", strings.TrimSpace(pod), "--", "sh", "-c", script)
}

// await waits until the pod of a host has a version, and has counted its starts.
func (s *dockerShipper) await(h *lab.Host, version string, starts int) {
	s.T.Helper()
	s.Eventually("the pod of "+h.Name, func() error {
		got, err := s.inPod(h, "echo $(cat /version) $(wc -l </starts)")
		if want := fmt.Sprintln(version, starts); err == nil && got != want {
			return fmt.Errorf("its version and starts are %q, want %q", got, want)
		}
		return err
	})
}

// A daemon from a compose file keeps its state as under Docker, and the HEALTHCHECK of its image judges its updates.
func TestRealDockerDefaults(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 2, 0, lab.Options{NoDoor: daemontest.LastIsPlain(2)})
	daemontest.Protect(f.Fleet)
	door, canary := f.Hosts[0], daemontest.Canary(f.Fleet)
	s := &dockerShipper{realFleet: f, project: t.TempDir(), logs: t.TempDir()}
	f.Must(os.WriteFile(filepath.Join(s.project, "compose.yaml"), fmt.Appendf(nil, shipperProject, s.logs), 0o644))
	s.push("1", "5514")

	converted := f.Run(door, "", "create", "daemonset", "--from-compose="+s.project, "--dry-run=client", "-o", "yaml")
	f.Run(door, strings.Replace(converted, "picket.io/runs-like: Docker", "release: earlier", 1), "apply", "--wait", "-f", "-")
	s.expectEachLineOnce("with the defaults of Kubernetes")

	s.push("0", "5515")
	if _, err := s.apply(); err == nil || !strings.Contains(err.Error(), "--no-healthcheck") {
		t.Fatalf("an unhealthy first deployment returns %v", err)
	}
	s.await(canary, "1", 1)
	s.expectEachLineOnce("after a rollback to the defaults of Kubernetes")

	s.push("1", "5514")
	_, err := s.apply()
	f.Must(err)
	s.await(canary, "1", 1)
	s.expectEachLineOnce("after the first deployment")

	_, _ = s.inPod(canary, "killall -9 rsyslogd") // this command may end with the container
	s.await(canary, "1", 2)
	s.expectEachLineOnce("after a crash")

	f.Must(canary.Crash())
	f.Boot(canary)
	s.await(canary, "1", 3)
	s.expectEachLineOnce("after a power failure")

	f.Must(canary.PowerOff(t.Context()))
	f.Boot(canary)
	s.await(canary, "1", 4)
	s.expectEachLineOnce("after a reboot")

	out, err := s.apply()
	f.Must(err)
	f.matches(out, "daemonset.apps/shipper unchanged")

	f.Must(f.Registry.Refuse())
	if _, err := s.apply(); err == nil || !strings.Contains(err.Error(), "a newer image may exist") {
		t.Fatalf("without the registry, apply returns %v", err)
	}
	f.Must(f.Registry.Reopen())

	s.push("2", "5514")
	out, err = s.apply()
	f.Must(err)
	f.matches(out, "shipper:stable has a new image")
	s.await(canary, "2", 1)
	s.await(door, "2", 1)
	s.expectEachLineOnce("after an update")

	s.push("3", "5515")
	for _, want := range []string{"--no-healthcheck", "has failed"} {
		if _, err := s.apply(); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("want an error with %q: %v", want, err)
		}
	}
	s.await(canary, "2", 1)
	s.await(door, "2", 1)
	s.expectEachLineOnce("after a rollback")

	s.push("4", "5514")
	_, err = s.apply()
	f.Must(err)
	s.await(door, "4", 1)
}
