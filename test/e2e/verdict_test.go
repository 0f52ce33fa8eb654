//go:build realhost

package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// backendClient exits unless the file backend has its password, and the file of its host's data has no newer version.
const backendClient = `apiVersion: v1
kind: Secret
metadata: {name: NAME}
stringData: {password: PASSWORD}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: NAME, annotations: {ANNOTATIONS}}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      volumes: [{name: world, hostPath: {path: WORLD}}]
      containers:
      - name: main
        image: busybox
        workingDir: /world
        volumeMounts: [{name: world, mountPath: /world}]
        envFrom: [{secretRef: {name: NAME}}]
        env: [{name: version, value: "VERSION"}, {name: host, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        command:
        - sh
        - -c
        - |
          trap exit TERM
          echo $version $password > $host.runs
          while read accepted < backend && [ $accepted = $password ]; do
            [ -e $host.data ] && read data < $host.data && [ $data -gt $version ] && exit 2
            FLAW
            sleep 1
          done
          exit 3
        EXTRA
`

const readyUnlessSick = `readinessProbe: {exec: {command: [sh, -c, '! [ -e /world/$host.sick-$version ]']}, periodSeconds: 3, timeoutSeconds: 60, failureThreshold: 1}`

// everydayWork is a protected DaemonSet, with the directory that stands for its world.
type everydayWork struct {
	*labtest.Fleet
	name, dir, annotations string
	byFile                 bool

	version               int
	password, flaw, extra string
}

var everydayStories = map[string]func(*everydayWork){
	"early-secret": func(w *everydayWork) {
		w.install()
		w.password = "new"
		w.apply()
		w.awaitRestored("1 old")
		w.put("backend", "new")
		w.awaitWhy(`both versions fail`)
		w.awaitComplete()
	},
	"outage": func(w *everydayWork) {
		w.install()
		w.password = "new"
		w.put("backend", "new")
		w.apply()
		w.awaitComplete()
		w.put("backend", "down")
		time.Sleep(30 * time.Second) // the length of the outage
		w.put("backend", "new")
		w.awaitComplete()
		w.awaitWhy(`updated to revision 2 `)
	},
	"sick": func(w *everydayWork) {
		w.extra = readyUnlessSick
		w.install()
		w.put("host-03.sick-1", "")
		w.awaitWhy(`not available: host-03`)
		w.update("")
		w.awaitComplete()
	},
	"migration": func(w *everydayWork) {
		w.install()
		w.update("echo $version > $host.new && mv $host.new $host.data; exit 4")
		w.awaitWhy(`both versions fail`)
		w.update("")
		w.awaitComplete()
	},
	"blips": func(w *everydayWork) {
		w.extra = readyUnlessSick
		w.install()
		w.update("")
		w.awaitComplete()
		for range 2 {
			w.put("host-03.sick-2", "")
			w.awaitWhy(`not available: host-03`)
			w.Must(os.Remove(filepath.Join(w.dir, "host-03.sick-2")))
			w.awaitComplete()
		}
	},
}

// slowStories need the default times.
var slowStories = map[string]func(*everydayWork){
	"leak": func(w *everydayWork) {
		w.extra, w.Timeout = "resources: {limits: {memory: 32Mi}}", 20*time.Minute
		w.install()
		w.update(`age=$((age + 1)); while [ $age -gt 390 ]; do leak=x$leak$leak; done`)
		w.awaitRestored("1 old")
	},
	"liveness": func(w *everydayWork) {
		w.install()
		w.extra, w.Timeout = "livenessProbe: {exec: {command: ['false']}, initialDelaySeconds: 300}", 20*time.Minute
		w.update("")
		w.awaitRestored("1 old")
	},
	"proven": func(w *everydayWork) {
		w.install()
		w.update("")
		w.awaitComplete()
		time.Sleep(10*time.Minute + 30*time.Second) // the watch
		w.put("backend", "down")
		w.awaitWhy(`unstable on host-01, host-02, host-03`)
		w.put("backend", "old")
		w.update("[ -e late ] && exit 5")
		w.awaitComplete()
		w.put("late", "")
		w.awaitRestored("2 old")
	},
}

// The soak times are short, except with PICKET_SOAK. Each wait of a story is shorter than the progress deadline.
func TestRealEverydayWorkWithProtection(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{})
	stories, annotations := maps.Clone(everydayStories), `picket.io/protect: "true"`
	if os.Getenv("PICKET_SOAK") == "" {
		annotations += `, picket.io/wave-soak: "20s, 1s"`
	} else {
		maps.Copy(stories, slowStories)
	}
	var all sync.WaitGroup
	for name, story := range stories {
		for _, writer := range []string{"apply", "file"} {
			all.Go(func() { // -parallel limits the fleets, and these stories share one
				t.Run(name+"/"+writer, func(t *testing.T) {
					w := &everydayWork{Fleet: f.For(t), name: name + "-" + writer, annotations: annotations, byFile: writer == "file", version: 1, password: "old"}
					w.dir, w.Timeout = filepath.Join(f.Dir, w.name), 6*time.Minute
					story(w)
				})
			})
		}
	}
	all.Wait()
}

func (w *everydayWork) replaceFile(path, text string) {
	next := filepath.Join(w.dir, "next")
	w.Must(os.WriteFile(next, []byte(text+"\n"), 0o600))
	w.Must(os.Rename(next, path))
}

func (w *everydayWork) put(name, text string) { w.replaceFile(filepath.Join(w.dir, name), text) }

// install protects a daemon that already runs.
func (w *everydayWork) install() {
	w.Must(os.Mkdir(w.dir, 0o700))
	w.put("backend", w.password)
	unprotected := *w
	unprotected.annotations = ""
	unprotected.apply()
	w.awaitComplete()
	w.apply()
	w.awaitWhy(`on-failure`)
}

func (w *everydayWork) update(flaw string) {
	w.version, w.flaw = w.version+1, flaw
	w.apply()
}

func (w *everydayWork) apply() {
	text := strings.NewReplacer("NAME", w.name, "PASSWORD", w.password, "ANNOTATIONS", w.annotations, "WORLD", w.dir, "VERSION", fmt.Sprint(w.version),
		"FLAW", w.flaw, "EXTRA", w.extra).Replace(backendClient)
	if w.byFile {
		w.replaceFile(filepath.Join(w.Hosts[0].ManifestsDir(), w.name+".yaml"), text)
	} else {
		w.Run(w.Hosts[0], text, "apply", "-f", "-")
	}
}

// await polls rarely, because many stories wait at once.
func (w *everydayWork) await(pattern string, every time.Duration, read func() string) {
	w.T.Helper()
	for end := time.Now().Add(w.Timeout); !regexp.MustCompile(pattern).MatchString(read()); time.Sleep(every) {
		if time.Now().After(end) {
			w.T.Fatalf("no %q within %s. The hosts have started:\n%s%s", pattern, w.Timeout, w.started(), w.why())
		}
	}
}

func (w *everydayWork) why() string { return fmt.Sprint(w.Try(w.Hosts[0], "", "why", "ds/"+w.name)) }

// started returns a line for each host, with the version and the password of its last daemon.
func (w *everydayWork) started() string {
	var lines []byte
	for _, h := range w.Hosts {
		line, _ := os.ReadFile(filepath.Join(w.dir, h.Name+".runs")) // no daemon may have started yet
		lines = append(lines, line...)
	}
	return string(lines)
}

func (w *everydayWork) awaitWhy(pattern string) {
	w.T.Helper()
	w.await(pattern, 4*time.Second, w.why)
}

func (w *everydayWork) awaitComplete() {
	w.T.Helper()
	w.await(fmt.Sprintf("^(%d %s\n){3}$", w.version, w.password), time.Second, w.started)
	w.awaitWhy(`complete: 3 of 3`)
}

func (w *everydayWork) awaitRestored(started string) {
	w.T.Helper()
	w.awaitWhy(`3 of 3 pods run the restored revision`)
	w.await("^("+started+"\n){3}$", time.Second, w.started)
}
