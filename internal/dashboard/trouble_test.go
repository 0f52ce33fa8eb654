//go:build realhost

package dashboard_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/target"
	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// A problem has the text that the pod's host gives for it now, and the command for the container that crashes.
func TestReasonsAreNew(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("1 problem", lastLine, "7 restarts")
	s.Cache.Set(apitest.Pods, s.podOf("web", 1, func(pod *corev1.Pod) {
		pod.Status.Conditions = nil
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{
			Name: "side", RestartCount: 8, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "the disk is full"}},
		})
	}))
	s.change("web", func(told *daemonset.Status) { told.Restarts = 8 }, 1)
	b.reads("8 restarts", "--previous -c side")
	b.until(`!document.body.innerText.includes("the first line <img")`)
}

func TestPageShowsTheCheckAndTheWindow(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"})
	s.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		why, err := s.why(name)
		if err == nil {
			why.Check = new(wavecheck.Summarize(time.Now(), []wavecheck.Result{wavecheck.ResultOf("host-0001", []float64{0.375})}, nil))
			why.Window = window.State{Closed: true, Message: "it opens on Monday"}
		}
		return why, err
	}
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("Nothing is wrong")
	b.look("#/daemonset/default/web")
	b.reads("the check passes on host-0001", "0.375", "Window: it opens on Monday")
}

// A pod that starts is no problem, and neither is an update that goes on.
func TestStartsAreNoProblem(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"})
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("Nothing is wrong")
	s.change("web", func(told *daemonset.Status) {
		told.Ready, told.Available, told.Code, told.Since = false, false, daemonset.CodeContainerCreating, time.Now()
	}, 1)
	b.until(`document.querySelector('[aria-label="default/web on host-0002: starting or stopping"]')`)
	b.until(`document.querySelector("h1").textContent === "1 rollout in progress" && document.querySelector(".problems").hidden`)
}

// Without a connection nothing is called well.
func TestNotConnected(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"})
	server, session := serverOf(t, s.Config(t, "ann", "picket:viewers"))
	b := visit(t, server.URL+session.Path())
	b.reads("Nothing is wrong")
	server.Listener.Close()
	server.CloseClientConnections()
	b.reads("Not connected for")
	b.until(`!document.body.innerText.includes("Nothing is wrong")`)
}

// A user without a role reads why there is nothing to see.
func TestWithoutRole(t *testing.T) {
	s := simulateShop(t)
	_, link := serveAs(t, s.Config(t, "eve", "visitors"))
	b := start(t)
	b.do(chromedp.Navigate(link))
	b.reads("the role viewer is required")
}

// Browsers have six connections to a server. More tabs than that show the fleet.
func TestManyTabs(t *testing.T) {
	s := simulateShop(t)
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	b := visit(t, link)
	for i := range 7 {
		b.tab(fmt.Sprintf("%s/?%d", base, i)).reads("CrashLoopBackOff", "ann viewer")
	}
}

// The link before all others leads to the content, and nowhere else.
func TestSkipToContent(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.look("#/daemonset/default/web")
	b.reads("Revisions")
	b.press("Skip to content")
	b.until(`document.activeElement.id === "main" && location.hash === "#/daemonset/default/web"`)
}

// A yes is for what the question said. If that has changed since, nothing is done.
func TestYesToAnotherQuestion(t *testing.T) {
	var promoted []api.Promotion
	s := simulate(t, 3, 3, []string{"web"}, func(o *api.Options) {
		o.Promoter = apitest.Promoter(func(_ types.NamespacedName, p api.Promotion) (string, error) {
			promoted = append(promoted, p)
			return "wave 2 is over", nil
		})
	})
	s.update(t, "web", "topology.kubernetes.io/zone=a; topology.kubernetes.io/zone=b", 1)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.look("#/daemonset/default/web")
	b.press("Promote")
	b.reads("This ends wave 1 of 3 (topology.kubernetes.io/zone=a) of the rollout of revision 2.")
	s.change("web", s.updated("web"), 0)
	s.stage("web", 3)
	b.confirm()
	b.reads("Nothing was changed, because the DaemonSet's state changed while the dialog was open.", "This ends wave 2 of 3")
	if len(promoted) > 0 {
		t.Errorf("it was promoted: %+v", promoted)
	}
	b.press("Close")
	b.press("Promote")
	b.confirm()
	b.reads("wave 2 is over")
	if len(promoted) != 1 || promoted[0].Generation != 2 {
		t.Errorf("it was promoted: %+v", promoted)
	}

	// The last wave has none after it.
	b.press("Close")
	s.stage("web", 5)
	b.until(`!document.querySelector('[data-action="promote"]')`)
	b.press("Undo")
	b.reads("This restores revision 1 (web:1).")
}

// The question warns of a failing canary, and a yes from before the failure promotes nothing.
func TestPromoteOverAFailingCanary(t *testing.T) {
	var promoted atomic.Int32
	s := simulate(t, 3, 3, []string{"web"}, func(o *api.Options) {
		o.Promoter = apitest.Promoter(func(types.NamespacedName, api.Promotion) (string, error) {
			promoted.Add(1)
			return "wave 1 is over", nil
		})
	})
	s.update(t, "web", "topology.kubernetes.io/zone=a", 1)
	s.change("web", s.updated("web"), 0)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.look("#/daemonset/default/web")
	b.press("Promote")
	b.reads("This ends wave 1 of 2")
	s.change("web", crash, 0)
	b.confirm()
	b.reads("Nothing was changed")
	b.press("Close")
	b.press("Promote")
	b.reads("Warning: revision 2 may not work: no pod is available on "+s.names[0], "Promote anyway?")
	if promoted.Load() != 0 {
		t.Error("it was promoted before the warning was confirmed")
	}
	b.confirm()
	b.reads("wave 1 is over")
}

// A link in a mail leads to the page, which then asks with the stored token.
func TestLinkFromElsewhere(t *testing.T) {
	s := simulateShop(t)
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	code, page, _ := get(t, ask(t, base+"/", "Sec-Fetch-Site", "cross-site"))
	if code != http.StatusOK || strings.Contains(page, "host-0001") {
		t.Errorf("%d %s", code, page)
	}
	b := start(t)
	b.do(chromedp.Navigate("data:text/html,<a href='" + link + "'>mail</a>"))
	b.script(`document.querySelector("a").click()`)
	b.reads("CrashLoopBackOff")
	b.do(chromedp.Navigate("data:text/html,<a href='" + base + "/%23/host/host-0002'>mail</a>"))
	b.script(`document.querySelector("a").click()`)
	b.reads("picketd and containerd are running")
}

// Hosts are found by every label, also by one that makes no groups. A label that no host has is told.
func TestFilterByLabel(t *testing.T) {
	s := simulate(t, 300, 1, []string{"web"})
	for _, name := range s.names {
		s.nodes[name].Labels["serial"] = "s-" + name
		s.Cache.Set(apitest.Nodes, s.nodes[name].DeepCopy())
	}
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	for _, label := range []string{"kubernetes.io/hostname=host-0007", "serial=s-host-0007"} {
		b.look("#/?q=" + label)
		b.until(`document.querySelectorAll(".matrix tbody th[scope=row]").length === 1 && document.querySelector(".matrix tbody").innerText.includes("host-0007")`)
	}
	b.look("#/?q=colour=red")
	b.reads("No host has the label colour.")
}

// A keyboard reaches the hosts that are not well in a large fleet too, and without any daemon set the hosts are drawn.
func TestLargeFleetWithoutDaemonSets(t *testing.T) {
	s := simulate(t, 200, 2, nil)
	n := s.nodes["host-0150"].DeepCopy()
	n.Status.Conditions[0].Status = corev1.ConditionFalse
	s.Cache.Set(apitest.Nodes, n)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.until(`document.querySelectorAll("canvas").length === 2 && document.querySelector("canvas").height > 5`)
	b.until(`document.querySelector('.unwell a[href="#/host/host-0150"]')`)
}

// A tab that is closed is sent nothing more.
func TestClosedTab(t *testing.T) {
	s := simulateShop(t)
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	b := visit(t, link)
	other := b.tab(base)
	other.reads("CrashLoopBackOff")
	targets, err := chromedp.Targets(b)
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(targets, func(info *target.Info) bool { return info.Type == "shared_worker" })
	ctx, end := chromedp.NewContext(b, chromedp.WithTargetID(targets[i].TargetID))
	defer end()
	worker := &browser{Context: ctx, t: t}
	worker.script(`globalThis.told = new Set(); const post = MessagePort.prototype.postMessage; MessagePort.prototype.postMessage = function (text) { told.add(this); post.call(this, text); }; 0`)
	s.change("logs", crash, 0)
	b.reads("2 problems")
	if n := worker.script("told.size"); n != "2" {
		t.Errorf("the worker has told %s tabs of the change, want 2", n)
	}
	worker.script(`globalThis.closed = 0; told.forEach((tab) => tab.addEventListener("message", () => closed++)); 0`) // after the worker's own listener
	if err := chromedp.Cancel(other); err != nil {
		t.Fatal(err)
	}
	worker.until("closed === 1")
	worker.script("told.clear()")
	s.change("logs", crash, 2)
	b.reads("default/logs on host-0001, host-0003")
	if n := worker.script("told.size"); n != "1" {
		t.Errorf("when one of two tabs is closed, the worker tells %s", n)
	}
}

// A tab without a worker, which the browser had kept, has one stream and not two.
func TestKeptTab(t *testing.T) {
	s := simulateShop(t)
	_, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	b := start(t)
	if _, err := chromedp.Call(b, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: `
		delete window.SharedWorker;
		window.streams = [];
		window.EventSource = class extends EventSource { constructor(...from) { super(...from); streams.push(this); } };`}); err != nil {
		t.Fatal(err)
	}
	b.do(chromedp.Navigate(link))
	b.reads("CrashLoopBackOff")
	b.script(`dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }))`)
	if open := b.script("streams.map((s) => s.readyState !== EventSource.CLOSED).join()"); open != "false,true" {
		t.Errorf("streams that are open: %s", open)
	}
}
