//go:build realhost

package dashboard_test

import (
	"strings"
	"testing"
)

// manifestOf returns a DaemonSet without waves, whose pods print a line every second.
func manifestOf(name string) string {
	return strings.NewReplacer(
		"picket.io/waves: topology.kubernetes.io/zone=a, picket.io/wave-soak: Hold", "",
		"echo version VERSION; while true; do sleep 0.1; done", "while true; do echo line $((i += 1)); sleep 1; done",
		"web", name,
	).Replace(waves)
}

// hasCell returns the condition that the overview shows a state for a DaemonSet on a host.
func hasCell(set, host, state string) string {
	return `document.querySelector('[aria-label="default/` + set + ` on ` + host + `: ` + state + `"]')`
}

// Pages stay open while real hosts change what they show.
func TestRealPagesFollowTheirSubject(t *testing.T) {
	t.Parallel()
	f := startRealFleet(t)
	f.apply(t, strings.ReplaceAll(waves, "VERSION", "1"))
	f.apply(t, manifestOf("talker"))
	f.apply(t, manifestOf("probed"))
	overview := visit(t, f.link)
	overview.hasText(".sets .number", "4/4|4/4|4/4")

	const failingProbe = `readinessProbe: {exec: {command: ["false"]}, periodSeconds: 1}, image:`
	f.apply(t, strings.Replace(manifestOf("probed"), "image:", failingProbe, 1))
	overview.reads("1 of 4 updated")

	// Updates need all hosts, so this test ends before a host is cut off.
	t.Run("promotion during a pause", f.promoteDuringAPause)

	runTogether(t, map[string]func(*testing.T){
		"deleted pod":     f.deletePod,
		"host is cut off": f.cutOffALog,
		"failing probe":   f.awaitFailingProbe,
	})
}

func (f realFleet) promoteDuringAPause(t *testing.T) {
	f.apply(t, strings.ReplaceAll(waves, "VERSION", "2"))
	overview := visit(t, f.link)
	overview.until(`document.querySelector(".waves .Held")`)

	b := visit(t, f.link)
	b.look("#/daemonset/default/web")
	b.press("Pause")
	b.confirm()
	overview.reads("paused: 2 of 4 pods are updated")

	b.until(`!document.getElementById("question").open`)
	b.press("Promote")
	b.confirm()
	overview.until(`document.querySelector(".waves .Done") && !document.querySelector(".waves .Held")`)
}

func (f realFleet) deletePod(t *testing.T) {
	b := visit(t, f.link)
	b.look("#/daemonset/default/talker/on/host-02")
	b.hasText(".badge", "ready")
	b.reads("line 1")
	deleted := b.script("location.hash")

	b.press("Delete")
	b.confirm()
	b.keeps(isDeleted("pod") + " && " + hasTextIn(".log", "line 1"))
	b.stay()
	b.picture("deleted-pod", 1280, 700)
	b.accessible("a deleted pod")

	b.press("View the current pod of talker on host-02")
	b.until(`location.hash.startsWith("#/pod/default/talker-") && location.hash !== ` + quote(deleted))
	b.hasText(".badge", "ready")
}

func (f realFleet) cutOffALog(t *testing.T) {
	b := visit(t, f.link)
	b.look("#/daemonset/default/talker/on/host-03")
	b.keeps(hasTextIn(".log", "line 1\n"))

	if err := f.Isolate(f.Hosts[2]); err != nil {
		t.Fatal(err)
	}
	b.keeps(hasTextIn(`section:has(.log) [role="status"]`, "host-03 is unreachable"))
	b.keeps(hasTextIn(".badge", "unknown") + " && " + hasTextIn("main", "events from host-03 are not shown"))
	b.stay()
	b.picture("cut-off-pod", 1280, 1000)
	lines := b.script(`document.querySelectorAll(".line").length`)

	if err := f.Heal(); err != nil {
		t.Fatal(err)
	}
	b.until(`document.querySelectorAll(".line").length > ` + lines + ` && !document.querySelector("main").innerText.includes("is unreachable")`)
}

func (f realFleet) awaitFailingProbe(t *testing.T) {
	b := visit(t, f.link)
	b.keeps(hasCell("probed", "host-01", "failing"))
	b.keeps(hasTextIn(".problems", "Readiness probe failed"))
	b.stay()
	b.picture("failing-probe", 1280, 900)
}
