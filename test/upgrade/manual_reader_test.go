//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// reader follows a manual in root's home directory on host-01. The fleet is from picket init and picket join, and has one more host.
type reader struct {
	*labtest.Fleet
	programs, home string
	recipient      string // of backup.key
}

// idleScript is the program of every daemon that the manual names but does not contain.
const idleScript = "trap exit TERM; echo started; sleep 1d & wait"

const idleDaemonSet = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %s, annotations: {picket.io/wave-soak: 1s}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {hostNetwork: true, containers: [{name: %[1]s, image: "app:1.5"}]}
`

func newReader(t *testing.T, m manual, b build) *reader {
	t.Helper()
	r := &reader{programs: b.dir, home: t.TempDir()}
	r.Fleet = labtest.NewFleet(t, 2, lab.Options{Binaries: b.dir, Standalone: func(int) bool { return true }})
	r.provideImages()
	r.provideFiles(m)
	for _, h := range r.Hosts {
		r.Must(h.Start(t.Context()))
	}
	r.mustRun("picket init --cluster=prod --address=10.0.0.1")
	r.mustRun("picket token create | picket --socket=" + r.Hosts[1].Socket + " join -")
	return r
}

func (r *reader) provideImages() {
	image, err := runtimetest.Image{Config: v1.Config{Entrypoint: []string{"sh", "-c", idleScript, "sh"}}}.Build()
	r.Must(err)
	r.Must(r.Serve("_default", nil))
	for _, name := range []string{"app:1.5", "registry.example.com/app:1.5", "prom/node-exporter:v1.9.1"} {
		r.Must(r.Registry.Push(name, image))
	}
	r.Must(runtimetest.WriteArchive(filepath.Join(r.home, "app.tar"), "docker.io/library/app:1.3", image))
}

func (r *reader) provideFiles(m manual) {
	for name, example := range map[string]string{"hello.yaml": "hello.yaml", "configs/examples/overrides/greeter.yaml": "overrides/greeter.yaml"} {
		text, err := os.ReadFile(filepath.Join(m.tree, "configs/examples", example))
		r.Must(err)
		r.write(name, string(text))
	}
	r.write("compose.yaml", "name: logs\nservices: {shipper: {image: 'app:1.5', network_mode: host, env_file: shipper.env}}\n")
	r.write("shipper.env", "TOKEN=secret\n")
	r.write("manifests/web.yaml", fmt.Sprintf(idleDaemonSet, "web"))
	r.Must(os.MkdirAll(filepath.Join(r.home, "prod/manifests"), 0o700))
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // all releases accept such a key
	r.Must(err)
	r.write("backup.key", identity.String()+"\n")
	r.recipient = identity.Recipient().String()
}

func (r *reader) write(name, text string) {
	path := filepath.Join(r.home, name)
	r.Must(os.MkdirAll(filepath.Dir(path), 0o700))
	r.Must(os.WriteFile(path, []byte(text), 0o600))
}

// reset leaves only the DaemonSet web, with two revisions.
func (r *reader) reset() {
	r.T.Helper()
	r.mustRun(`picket delete daemonsets,jobs --all --all-namespaces
		picket protect --off
		picket patch node host-02 --patch '{"spec": {"taints": null, "unschedulable": null}}'
		picket label node host-02 --overwrite rack=a disktype=ssd
		picket apply -f manifests --wait
		picket rollout restart ds/web
		picket rollout status ds/web`)
}

var (
	examplePod      = regexp.MustCompile(`\b(web-x2z4k|POD)\b`)
	exampleHost     = regexp.MustCompile(`\b(host|db)-0[2-9]\b`)
	exampleManifest = regexp.MustCompile(`(?:-f|check) ([a-z-]+)(\.ya?ml)\b`)
)

// follow runs a line of the manual with the names of this fleet. A manifest that does not exist becomes a DaemonSet of its name.
func (r *reader) follow(line string, patience time.Duration) (string, error) {
	for _, match := range exampleManifest.FindAllStringSubmatch(line, -1) {
		if name := match[1] + match[2]; !file.Exists(filepath.Join(r.home, name)) {
			r.write(name, fmt.Sprintf(idleDaemonSet, match[1]))
		}
	}
	line = examplePod.ReplaceAllLiteralString(line, "$(picket get pods -l app=web -o jsonpath={.items[0].metadata.name})")
	line = exampleHost.ReplaceAllString(line, "host-02")
	line = strings.ReplaceAll(line, "-v /:/host:ro,rslave", "-v /usr:/host:ro") // the root of a lab's host propagates no mounts
	return r.run(strings.ReplaceAll(line, "age1...", r.recipient), patience)
}

var errTimeout = errors.New("the command has not ended")

// run runs a script without a terminal, in a network that has only the lab.
func (r *reader) run(script string, patience time.Duration) (string, error) {
	const timeoutCode = 124
	script = strings.NewReplacer("10.0.0.1", r.Hosts[0].Address.String(), "10.0.0.2", r.Hosts[1].Address.String()).Replace(script)
	var out strings.Builder
	cmd := exec.Command("setsid", "--wait", "timeout", fmt.Sprint(patience.Seconds()), "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.home, &out, &out
	cmd.Env = []string{"HOME=" + r.home, "PATH=" + r.programs + ":" + os.Getenv("PATH"), "PICKET_SOCKET=" + r.Hosts[0].Socket}
	r.Must(r.RunIsolated(cmd))
	switch code := cmd.ProcessState.ExitCode(); code {
	case 0:
		return out.String(), nil
	case timeoutCode:
		return out.String(), errTimeout
	default:
		return out.String(), fmt.Errorf("exit code %d", code)
	}
}

func (r *reader) mustRun(script string) {
	r.T.Helper()
	out, err := r.run(script, 2*time.Minute)
	r.Must(withOutput(err, out))
}

func withOutput(err error, out string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", err, labtest.Tail(out, 5))
}
