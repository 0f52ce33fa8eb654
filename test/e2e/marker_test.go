//go:build realhost

package e2e

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

// marker is the value of a Secret, which the daemons print wherever they can.
const marker = "m4rker-of-a-secret"

// markerMayBe matches the places in which docs/design/trust.md allows text from a container. The daemons fail on host-02.
var markerMayBe = regexp.MustCompile(`^(` + strings.Join([]string{
	`GET .*/(pods|events)(/.*)?`,
	`GET .*/(failure-log|comparison|daemons|exit-logs)/.*`,
	`picket (logs -l|get pods|describe pods|get events|events|status|why) .*`,
	`file host-02/(logs/pods|data/pods|data/exits|data/state\.db).*`,
}, "|") + `)$`)

const printingDaemon = `---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: NAME
  annotations:
    {picket.io/waves: kubernetes.io/hostname=host-02, picket.io/wave-soak: 10m, picket.io/on-failure: ON-FAILURE,
     picket.io/max-restarts: "1", picket.io/progress-deadline: "10"}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: busybox, envFrom: [{secretRef: {name: db}}], FIELDS}
`

// printingFields make a container fail, and print the marker.
var printingFields = map[string]string{
	"readiness": `command: [sleep, 1d], readinessProbe: {exec: {command: [sh, -c, 'echo $PW; false']}, periodSeconds: 1, timeoutSeconds: 60}`,
	"liveness": `command: [sleep, 1d],
        livenessProbe: {exec: {command: [sh, -c, 'echo $PW; false']}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}`,
	"hook":    `command: [sleep, 1d], lifecycle: {postStart: {exec: {command: [sh, -c, 'echo $PW; false']}}}`,
	"log":     `command: [sh, -c, 'echo $PW; false'], terminationMessagePolicy: FallbackToLogsOnError`,
	"message": `command: [sh, -c, 'echo $PW >/dev/termination-log; false']`,
	"start":   `command: ['/$(PW)/../$(PW)']`,
}

const printingOnce = `{apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: POD}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: once, annotations: {picket.io/run-on: EveryHost}}, spec: {backoffLimit: 0, template: {spec: POD}}}`

const printingPod = `{nodeSelector: {kubernetes.io/hostname: host-02}, hostNetwork: true, restartPolicy: Never,
  containers: [{name: main, image: busybox, envFrom: [{secretRef: {name: db}}], command: [sh, -c, 'echo $PW | tee /dev/termination-log; false']}]}`

// printingDaemons returns all daemons, with the given fields in place of their own unless these are empty.
func printingDaemons(onFailure, fields string) (manifest string) {
	for name, own := range printingFields {
		if fields != "" {
			own = fields
		}
		manifest += strings.NewReplacer("NAME", name, "ON-FAILURE", onFailure, "FIELDS", own).Replace(printingDaemon)
	}
	return manifest
}

// Daemons print a Secret in their logs, probes, hooks, termination messages and start errors. It reaches only the places of a log.
func TestRealMarkerStaysWithTheLog(t *testing.T) {
	t.Parallel()
	f, door, _ := newDaemonFleet(t)
	awaitHistory := func(outcome string) {
		f.Until("all updates are "+outcome, func() bool {
			out, _ := f.Try(door, "", "history")
			return strings.Count(out, outcome) == len(printingFields)
		})
	}
	secret := "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {PW: " + base64.StdEncoding.EncodeToString([]byte(marker)) + "}}\n"
	f.Run(door, secret+strings.ReplaceAll(printingDaemons("Halt", "command: [sleep, 1d]"), "wave-soak: 10m", "wave-soak: 0s"), "apply", "-f", "-", "--wait")

	f.Run(door, strings.ReplaceAll(printingOnce, "POD", printingPod), "apply", "-f", "-")
	f.Run(door, printingDaemons("Halt", ""), "apply", "-f", "-")
	f.Until("the updates of the daemons that start have halted", func() bool {
		out, _ := f.Try(door, "", "history")
		return strings.Count(out, "Halted") >= len(printingFields)-1
	})
	f.searchMarker("during the halt", "picket why ds/readiness", "picket logs -l app=log", "GET /api/v1/namespaces/default/events")

	f.Run(door, printingDaemons("Rollback", ""), "apply", "-f", "-")
	awaitHistory("RolledBack")
	f.searchMarker("after the rollback", "picket why ds/readiness", "picket why ds/log")

	f.Run(door, "", "delete", "daemonsets,jobs,pods,secrets", "--all")
	awaitHistory("Deleted")
	f.searchMarker("after the deletion")
}

// searchMarker fails for each place that has the marker but may not, and unless a place has it that begins with each of required.
func (f *realFleet) searchMarker(when string, required ...string) {
	f.T.Helper()
	var found string
	look := func(place string, content []byte) {
		at := bytes.Index(content, []byte(marker))
		if at < 0 {
			return
		}
		found += "\n" + place
		if !markerMayBe.MatchString(place) {
			f.T.Errorf("%s, %s has the Secret: %q", when, place, content[max(0, at-200):at+len(marker)])
		}
	}
	for _, h := range f.Hosts {
		f.readRoutes(h, look)
		f.readMetrics(h, look)
		f.readFiles(h, look)
	}
	f.readCommands(f.Hosts[0], look)
	for _, place := range required {
		if !strings.Contains(found, "\n"+place) {
			f.T.Errorf("%s, %s does not show what the container has printed. These places do:%s", when, place, found)
		}
	}
}

// documentedRoute matches the paths that users can get, in the manual's table of routes.
var documentedRoute = regexp.MustCompile("(?m)^\\| `GET` \\| `([^`]+)` \\| `(?:viewer|operator|admin)`")

// readRoutes gets every list that discovery has, and every route of the manual for each daemon.
func (f *realFleet) readRoutes(h *lab.Host, look func(string, []byte)) {
	pair, err := f.Authority.IssueUser(pki.User{Name: "admin", Role: pki.Admin}, time.Now())
	f.Must(err)
	admin := f.with(h, "admin", pair)
	paths := map[string]bool{"/picket.io/v1/nodes/host-02/log": true}
	for _, r := range f.routes(admin, h) {
		if strings.HasPrefix(r.what, "list ") {
			paths[strings.TrimSuffix(r.path, "?dryRun=All")] = true
		}
	}
	for _, row := range documentedRoute.FindAllStringSubmatch(readFile(f.T, "../../docs/reference/routes.md"), -1) {
		for name := range printingFields {
			fill := strings.NewReplacer("{namespace}", "default", "jobs/{name}", "jobs/once", "{name}", name, "{node}", "host-02", "{revision}", "2", "{part}", "events")
			paths[fill.Replace(row[1])] = true
		}
	}
	delete(paths, "/picket.io/v1/backup") // it has the Secret itself
	for path := range paths {
		_, body := admin.ask(f.T.(*testing.T), h, http.MethodGet, path, nil)
		look("GET "+path, body)
	}
}

func (f *realFleet) readMetrics(h *lab.Host, look func(string, []byte)) {
	client := &http.Client{Timeout: f.Timeout, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	for path := range strings.FieldsSeq("/metrics /metrics/cadvisor /metrics/fleet /metrics/resource /metrics/state /sd /sd/daemons /sd/daemons/skipped") {
		body, err := fetch(client, fmt.Sprintf("http://%s:9747%s", h.Address, path))
		f.Must(err)
		look("metrics "+path+" of "+h.Name, body)
	}
}

// readFiles reads all that picketd stores. containerd's own files have the containers' environment.
func (f *realFleet) readFiles(h *lab.Host, look func(string, []byte)) {
	f.Must(filepath.WalkDir(h.Dir, func(path string, entry fs.DirEntry, err error) error {
		name := h.Name + strings.TrimPrefix(path, h.Dir)
		switch {
		case name == h.Name+"/c":
			return filepath.SkipDir
		case err == nil && entry.Type().IsRegular():
			content, _ := os.ReadFile(path) // the files of a pod may be gone, and a namespace has no content
			look("file "+name, content)
		}
		return nil
	}))
}

func (f *realFleet) readCommands(h *lab.Host, look func(string, []byte)) {
	commands := []string{
		"status -o json", "history", "history -o json", "get daemonsets,controllerrevisions,jobs,nodes -o yaml", "get pods -o yaml",
		"describe daemonsets", "describe jobs", "describe nodes", "describe pods", "events -A", "why job/once", "logs node/host-02",
		"logs -l app=log --tail=5",
	}
	for name := range printingFields {
		commands = append(commands, "why ds/"+name, "rollout history ds/"+name, "rollout status --watch=false ds/"+name)
	}
	for _, command := range commands {
		out, err := f.Try(h, "", strings.Fields(command)...)
		look("picket "+command+" ", fmt.Append(nil, out, err))
	}
}
