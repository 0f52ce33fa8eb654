//go:build realhost

package dashboard_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

const zoneA = "topology.kubernetes.io/zone=a"

// hasText waits until the elements of a selector have a text. "|" separates the elements, and the lines of an element.
func (b *browser) hasText(selector, want string) {
	b.t.Helper()
	b.until(`[...document.querySelectorAll(` + quote(selector) + `)].map((e) => e.innerText.trim().replaceAll(/\n+/g, "|")).join("|") === ` + quote(want))
}

// setClock stops the clock of the page at a time.
func (b *browser) setClock(now time.Time) {
	b.t.Helper()
	b.script(fmt.Sprintf("Date.now = () => %d; true", now.UnixMilli()))
}

// checkUpdateView checks what every view of an update has in common.
func (b *browser) checkUpdateView(view string) {
	b.t.Helper()
	b.holds(view+": no time of day", `!/\d:\d\d:\d\d/.test(document.body.innerText)`)
	b.holds(view+": no red count, because all pods are available", `!document.querySelector(".number.bad")`)
	b.accessible(view)
	b.do(chromedp.EmulateViewport(360, 740))
	b.until(`document.documentElement.scrollWidth <= document.documentElement.clientWidth`)
	b.do(chromedp.EmulateViewport(1280, 900))
}

func TestDashboardDuringASoak(t *testing.T) {
	s := simulate(t, 4, 4, []string{"web"})
	s.update(t, "web", zoneA, 1)
	s.sets["web"].object.Annotations[protect.AnnotationCopy] = protect.Copy{Values: protect.Values{protect.Annotation: "true", protect.MaxRestarts: "5"}}.String()
	end := time.Now().Add(time.Hour).Truncate(time.Second)
	s.change("web", s.soaking("web", end), 0)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.setClock(end.Add(-90 * time.Second))
	b.hasText(".canaries", "Canary: host-0001 · Soak time ends in 90s")
	b.setClock(end.Add(-30 * time.Second))
	b.hasText(".canaries", "Canary: host-0001 · Soak time ends in 30s")
	b.checkUpdateView("the overview")

	b.look("#/daemonset/default/web")
	b.hasText(".badge", "Progressing")
	b.hasText(`td[data-column="Ends"]:not(:empty)`, "in 30s")
	b.reads("ends in 30s if its pods stay available")
	b.hasText(".facts dt", "Set by this DaemonSet|Defaults of the fleet")
	b.hasText(".facts div:first-child li", "waves: "+zoneA)
	b.hasText(".facts div:last-child li", "max-restarts: 5")
	b.hasText(`[data-action="undo"]`, "Undo")
	b.checkUpdateView("the DaemonSet")

	// A canary that is well is not in the API's response to the overview.
	b.look("#/")
	s.change("web", s.updated("web"), 0)
	b.hasText(".canaries", "Canary: host-0001")
}

func TestDashboardDuringAHold(t *testing.T) {
	const finding, line = "the new pod has stopped sending", "cannot connect to <b>10.0.0.9</b>"
	s := simulate(t, 4, 4, []string{"web"}, func(o *api.Options) {
		o.NodeName = "host-0001"
		o.Comparison = func(types.NamespacedName) anomaly.Result {
			return anomaly.Result{At: time.Now(), Lines: []string{"an earlier line", line}, Sent: anomaly.Signal{Verdict: anomaly.Anomaly, Message: finding}}
		}
	})
	s.update(t, "web", zoneA, 1)
	s.change("web", s.updated("web"), 0)
	s.change("web", func(told *daemonset.Status) {
		told.Code, told.Trial.Health = codeOf(t, reasons.Anomaly), trial.Compared|trial.Anomalous
	}, 0)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.hasText(".problems li > p:nth-child(-n+3)", "An anomaly holds the update default/web on host-0001 · AnomalyHeld|"+finding+"|Last log line: "+line)
	b.hasText(".canaries", "Canary: host-0001 · Anomaly on host-0001")
	b.reads("held by an anomaly: 1 of 4 updated")
	b.checkUpdateView("the overview")

	b.look("#/daemonset/default/web")
	b.hasText(".badge", "Held by an anomaly")
	b.hasText(`tr:has([data-column="Wave"]) td[data-column="State"]`, "Held by an anomaly|Waiting")
	b.checkUpdateView("the DaemonSet")
	b.press("Promote")
	b.reads("It accepts the anomaly on host-0001.")
}

// codeOf returns the code with which a host reports a reason.
func codeOf(t *testing.T, reason string) daemonset.Code {
	t.Helper()
	for code := range 256 {
		if daemonset.Code(code).String() == reason {
			return daemonset.Code(code)
		}
	}
	t.Fatalf("no code has the reason %s", reason)
	return 0
}

func TestDashboardAfterARollback(t *testing.T) {
	const cause, line = "revision 2 failed on host-0001: container web exited with code 78", "cannot parse <b>conf</b>"
	s := simulate(t, 4, 4, []string{"web"}, withFailureLog("starting\n\x1b[31m"+line+"\x1b[0m\n\n"))
	s.update(t, "web", zoneA, 1)
	s.rollBack("web")
	b := open(t, s.Config(t, "bob", "picket:operators"))
	card := []string{"Update was rolled back default/web", cause, "Last log line: " + line, "4 of 4 pods run the restored revision"}
	b.hasText(".problems li > p:not(.command)", strings.Join(card, "|"))
	b.hasText(".sets .number", "4/4")
	b.checkUpdateView("the overview")

	b.look("#/daemonset/default/web")
	b.hasText(".badge", "Rolled back")
	b.hasText(".failure", "Cause of the failure|"+cause+"|Last lines of the log on host-0001|starting|"+line)
	b.hasText(".top [data-action]", "Accept|Pause|Restart")
	b.holds("no wave is called done", `!document.body.innerText.includes("Done")`)
	b.hasText(".revisions h3", "Revision 3 (current)|Revision 2 (failed)")
	b.hasText(".revisions li:first-child .tools .quiet", "restored from revision 1")
	b.checkUpdateView("the DaemonSet")

	b.press("Accept")
	b.reads("This keeps revision 3 (web:1).", "picket rollout accept ds/web")
	b.confirm()
	b.until(`!document.getElementById("question").open`)
	ds, _ := s.Cache.Get(apitest.DaemonSets, "default", "web")
	if failed, stands := ds.GetAnnotations()[revisionmeta.AnnotationFailed]; stands {
		t.Errorf("the failure of revision %s was not accepted", failed)
	}
}
