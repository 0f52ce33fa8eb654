//go:build realhost

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

const waved = `picket.io/waves: "kubernetes.io/hostname=host-03; kubernetes.io/hostname in (host-05, host-01)"`

// versions returns the version that each host's available pod has, in the order of the hosts.
func (f *realFleet) versions(h *lab.Host) string {
	out, err := f.Try(h, "", "get", "pods", "-o",
		`jsonpath={range .items[?(@.status.phase=="Running")]}{.spec.nodeName}={.metadata.annotations.version}={.status.containerStatuses[0].ready}{"\n"}{end}`)
	if err != nil {
		return err.Error()
	}
	var list []string
	for _, host := range f.Hosts {
		version := "-"
		for line := range strings.FieldsSeq(out) {
			if name, rest, _ := strings.Cut(line, "="); name == host.Name && strings.HasSuffix(rest, "=true") {
				version = strings.TrimSuffix(rest, "=true")
			}
		}
		list = append(list, version)
	}
	return strings.Join(list, " ")
}

// Five hosts update in three waves: the third host, the fifth with the first, and the two others.
func TestRealWaves(t *testing.T) {
	f, dir := newProbeFleet(t, 5, 0)
	f.firstRollout(dir, rolloutSet(dir, "0", ""))
	one, two, four := f.Hosts[0], f.Hosts[1], f.Hosts[3]
	apply := func(version, soak string) {
		t.Helper()
		f.Run(two, answeringSet(dir, version, waved+`, picket.io/wave-soak: "`+soak+`"`), "apply", "-f", "-")
	}
	reach := func(want string) {
		t.Helper()
		var now string
		defer func() {
			if t.Failed() {
				t.Logf("the hosts run %s\n%s", now, f.Run(four, "", "why", "ds/web"))
			}
		}()
		f.Until("the hosts run "+want, func() bool { now = f.versions(four); return now == want })
	}
	promote := func(h *lab.Host, flags ...string) {
		t.Helper()
		t.Log(f.Run(h, "", append([]string{"rollout", "promote", "ds/web"}, flags...)...))
	}

	// A soak time of two seconds for the first wave, and a user after the second one.
	w := f.watch(f.Hosts)
	apply("1", "2s, Hold")
	reach("0 0 1 0 0")
	reach("1 0 1 0 1")
	at := func(h *lab.Host, path string) time.Time {
		t.Helper()
		const pod = `.items[?(@.metadata.annotations.version=="1")]` // the old one is listed until its clean-up is done
		text := f.Run(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={"+pod+".status."+path+"}")
		when, err := time.Parse(time.RFC3339, text)
		f.Must(err)
		return when
	}
	if soaked := at(one, "containerStatuses[0].state.running.startedAt").Sub(at(f.Hosts[2], `conditions[?(@.type=="Ready")].lastTransitionTime`)); soaked < 2*time.Second {
		t.Errorf("the second wave began %v after the canary was ready", soaked)
	}
	promote(four)
	reach("1 1 1 1 1")
	f.rolledOut(one)
	w.end()
	if w.most > 1 {
		t.Errorf("%d were down at once", w.most)
	}

	// A canary that crashes stops everything, with one pod down. The way back needs no waves.
	w = f.watch(f.Hosts)
	bad := strings.Replace(answeringSet(dir, "2", waved+`, picket.io/progress-deadline: "3"`), "command: [", "command: [/bin/false, ", 1)
	f.Run(one, bad, "apply", "-f", "-")
	f.Until("it halts", func() bool { return strings.Contains(f.Run(two, "", "get", "ds/web", "-o", "yaml"), "HostStuck") })
	if now := f.versions(four); now != "1 1 - 1 1" {
		t.Errorf("the hosts run %s", now)
	}
	f.Run(four, "", "rollout", "undo", "ds/web")
	reach("1 1 1 1 1")
	w.end()
	if w.most > 1 {
		t.Errorf("%d were down at once", w.most)
	}

	// Another version in the middle begins with the canary again. Then a user lets all have it.
	apply("3", "Hold")
	reach("1 1 3 1 1")
	apply("4", "Hold")
	reach("1 1 4 1 1")
	promote(one, "--all")
	reach("4 4 4 4 4")

	// Hosts that are lost: before their wave they hold nobody up, in it they do.
	apply("5", "Hold, 0s")
	reach("4 4 5 4 4")
	f.Must(f.Hosts[4].Crash())
	promote(two)
	f.Until("the others go on without it", func() bool { return strings.HasPrefix(f.versions(four), "5 5 5 5") })
	f.Must(f.Hosts[4].Start(context.Background()))
	reach("5 5 5 5 5")
	apply("6", "Hold, 3s")
	reach("5 5 6 5 5")
	promote(two)
	f.Until("the second wave has begun", func() bool { return strings.HasPrefix(f.versions(four), "6 5 6 5") })
	f.Must(one.Crash())
	f.Until("the update waits for it", func() bool { return strings.Contains(f.Run(two, "", "why", "ds/web"), "host-01") })
	f.Must(one.Start(context.Background()))
	reach("6 6 6 6 6")
}
