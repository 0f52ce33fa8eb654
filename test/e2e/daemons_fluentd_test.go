//go:build realhost

package e2e

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// fluentdValues replace Elasticsearch with the standard output. The lab's hosts share one file system, so each host has its logs below
// the lab's directory, which is the argument, instead of /var/log.
const fluentdValues = `
image: {repository: fluentd, tag: "1"}
livenessProbe: {initialDelaySeconds: 180} # Ruby starts slowly on a busy machine
mountVarLogDirectory: false
mountDockerContainersDirectory: false
env: [{name: HOST, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
volumes: [{name: lab, hostPath: {path: %[1]q}}]
volumeMounts:
- {name: lab, mountPath: /var/log, subPathExpr: $(HOST)/logs}
- {name: lab, mountPath: %[1]q, readOnly: true} # for the links in /var/log/containers
fileConfigs:
  04_outputs.conf: |
    <label @OUTPUT>
      <match **>
        @type stdout
      </match>
    </label>
`

// Fluentd runs with the sources and filters of its chart, and adds a pod's metadata to the pod's log records.
func TestRealDaemonsFluentd(t *testing.T) {
	chart, root := providedChart(t, "fluentd"), providedPath(t, "PICKET_FLUENTD", "a root directory with Fluentd")
	f, door, _ := newDaemonFleet(t)
	files, err := rootFiles(root)
	f.Must(err)
	f.pushImage("fluentd:1", runtimetest.Image{Base: files, Config: v1.Config{Entrypoint: []string{"/fluentd/entrypoint.sh"}}})
	f.Run(door, talker, "apply", "-f", "-")
	for _, h := range f.Hosts {
		f.awaitRunningPod(h, "talker") // Fluentd looks for new files only once a minute
	}
	f.installChart(chart, fmt.Sprintf(fluentdValues, f.Dir))
	for _, h := range f.Hosts {
		f.awaitFluentdRecord(h)
	}
	f.awaitText(door, "successfully rolled out", "rollout", "status", "--watch=false", "-n", "monitoring", "ds/fluentd")
	f.awaitHealthy(door, f.awaitSelectedPod(door, "app.kubernetes.io/name=fluentd"))
}

// awaitFluentdRecord waits until the host's Fluentd has printed a record of the talker. Its UID, host and labels can only come from the API.
func (f *realFleet) awaitFluentdRecord(h *lab.Host) {
	f.T.Helper()
	fluentd, pod := f.awaitSelectedPod(h, "app.kubernetes.io/name=fluentd"), f.awaitRunningPod(h, "talker")
	var want []string
	for key, value := range map[string]string{
		"log": "hello from " + pod.Name, "namespace_name": pod.Namespace, "pod_name": pod.Name, "pod_id": string(pod.UID), "host": h.Name,
		"team": "platform", "container_name": "talk", "container_image_id": pod.Status.ContainerStatuses[0].ImageID,
	} {
		want = append(want, fmt.Sprintf("%q:%q", key, value))
	}
	f.awaitDaemon(h, fluentd, func() error {
		log, err := f.Try(h, "", "logs", "-n", fluentd.Namespace, fluentd.Name)
		if err != nil {
			return err
		}
		for line := range strings.Lines(log) {
			if !slices.ContainsFunc(want, func(field string) bool { return !strings.Contains(line, field) }) {
				return nil
			}
		}
		return fmt.Errorf("no record has %v", want)
	})
}

// rootFiles returns the regular files and the symbolic links of a root directory.
func rootFiles(root string) (map[string]runtimetest.File, error) {
	files := map[string]runtimetest.File{}
	return files, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		file := runtimetest.File{Mode: 0o755}
		switch {
		case err != nil:
			return err
		case entry.Type().IsRegular():
			file.Content, err = os.ReadFile(filepath.Join(root, name))
		case entry.Type() == fs.ModeSymlink:
			file.Link, err = os.Readlink(filepath.Join(root, name))
		default:
			return nil
		}
		files["/"+name] = file
		return err
	})
}
