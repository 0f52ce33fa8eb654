//go:build realhost

package dashboard_test

import (
	"bufio"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/testkit/fleetlimit"
	"github.com/picketd/picket/scripts/lab"
)

const waves = `apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: web
  annotations: {picket.io/waves: topology.kubernetes.io/zone=a, picket.io/wave-soak: Hold}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {version: "VERSION"}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: web, image: busybox, imagePullPolicy: IfNotPresent, command: [sh, -c, "trap 'exit 0' TERM; echo version VERSION; while true; do sleep 0.1; done"]}
`

// realFleet is a lab of four hosts, with picket dashboard on the first host.
type realFleet struct {
	*lab.Lab
	link string
}

func startRealFleet(t *testing.T) realFleet {
	t.Helper()
	fleetlimit.Hold(t)
	l, err := lab.New("", 4, lab.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := l.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Meet(t.Context()); err != nil {
		t.Fatal(err)
	}

	command := l.Hosts[0].Picket(t.Context(), "dashboard")
	out, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = command.Process.Kill(); _ = command.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return realFleet{Lab: l, link: strings.TrimSpace(strings.TrimPrefix(line, "The dashboard is at "))}
}

// apply applies a manifest on the second host.
func (f realFleet) apply(t *testing.T, manifest string) {
	t.Helper()
	command := f.Hosts[1].Picket(t.Context(), "apply", "-f", "-")
	command.Stdin = strings.NewReader(manifest)
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// Real hosts: an update is followed through its waves, a user lets it go on, another update is rolled back, a daemon is
// stopped on one host, and a host is lost.
func TestRealDashboard(t *testing.T) {
	l := startRealFleet(t)
	apply := func(version string) { l.apply(t, strings.ReplaceAll(waves, "VERSION", version)) }
	b := visit(t, l.link)

	apply("1")
	cells := `document.querySelectorAll('.matrix [aria-label^="default/web on"][aria-label$=": %"]').length`
	shows := func(count, state string) { b.until(strings.Replace(cells, "%", state, 1) + " === " + count) }
	shows("4", "available")
	b.reads("Nothing is wrong")

	// What was seen on the way: the page notes each state of each host.
	b.script(`window.seen = new Set(); new MutationObserver(() => document.querySelectorAll(".matrix a.mark").forEach((a) => seen.add(a.ariaLabel))).observe(document.querySelector("main"), { subtree: true, childList: true, attributes: true })`)
	apply("2")
	b.reads("held: 2 of 4 pods are updated")
	shows("2", "old revision")
	b.look("#/daemonset/default/web")
	b.press("Promote")
	b.confirm()
	b.reads("complete: 4 of 4 pods are updated to revision 2")
	b.look("#/")
	shows("4", "available")
	for _, host := range []*lab.Host{l.Hosts[0], l.Hosts[3]} { // the first wave; the others were updated while another page was shown
		if b.script(`seen.has("default/web on `+host.Name+`: starting or stopping")`) != "true" {
			t.Errorf("the update of %s was not shown: %s", host.Name, b.script(`[...seen].join("; ")`))
		}
	}

	broken := strings.NewReplacer("picket.io/wave-soak: Hold", `picket.io/on-failure: Rollback, picket.io/max-restarts: "1"`, "echo version VERSION", "echo no such file; exit 78")
	l.apply(t, broken.Replace(waves))
	b.reads("Update was rolled back", "Last log line: no such file", "4 of 4 pods run the restored revision")
	b.holds("the problem says once that the update was rolled back", `document.querySelector(".problems").innerText.match(/rolled ?back/gi).length === 1`)
	b.look("#/daemonset/default/web")
	b.reads("Revision 3 (failed)", "restored from revision 2")
	b.press("Accept")
	b.confirm()
	b.hasText(".badge", "Complete")
	b.look("#/")
	b.reads("Nothing is wrong")

	onHost := func(verb string) {
		b.look("#/daemonset/default/web")
		button := `document.querySelector('[aria-label="` + verb + ` web on host-03"]')`
		b.until(button)
		b.script(button + ".click()")
		b.confirm()
		b.reads("daemonset.apps/web " + stopped.Action(strings.ToLower(verb)).Past() + " on host-03")
		b.press("Close")
		b.look("#/")
	}
	onHost("Stop")
	b.reads("Daemons are stopped on some hosts", "default/web on host-03: stopped by root@host-01 ", " ago")
	shows("3", "available")
	onHost("Start")
	b.reads("Nothing is wrong")
	onHost("Restart")
	shows("4", "available")

	began := time.Now()
	if err := l.Hosts[3].Crash(); err != nil {
		t.Fatal(err)
	}
	shows("1", "unreachable")
	t.Logf("a lost host was shown after %v", time.Since(began).Round(10*time.Millisecond))
	b.reads("picket status  # on host-04; if the host is permanently gone, run: picket delete node host-04")
}
