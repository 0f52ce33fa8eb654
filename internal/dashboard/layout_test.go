//go:build realhost

package dashboard_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// longName is the name of a DaemonSet that is too long for one line of a phone.
const longName = "averylongnamewithoutanyplaceforalinebreakinthemiddleofit"

// simulateOutage serves a fleet with many problems, long names and a rollout. No pod of the DaemonSet "broken" is available.
func simulateOutage(t testing.TB, hosts int) *simulated {
	crashing := []string{"backup", "log-shipper", "node-exporter", "time-sync", "vpn", longName}
	s := simulate(t, hosts, 2, append([]string{"broken", "proxy"}, crashing...), func(o *api.Options) { o.NodeName, o.Fleet = "host-0001", alone{} })
	for i, name := range crashing {
		s.change(name, crash, i)
	}
	s.change("broken", func(told *daemonset.Status) {
		crash(told)
		told.Code, told.Detail, told.Restarts = daemonset.CodeOther, "cannot mount volumes", 0
	}, allHosts(hosts)...)
	s.update(t, "proxy", "topology.kubernetes.io/zone=a", 1)
	s.update(t, longName, "topology.kubernetes.io/zone=a", 1)
	s.Cache.Set(apitest.Pods, s.podOf(longName, 0))
	n := s.nodes["host-0001"].DeepCopy()
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: "StorageFailed", Status: corev1.ConditionTrue, Message: "cannot write " + strings.Repeat("/directory", 9)})
	s.Cache.Set(apitest.Nodes, n)
	return s
}

func allHosts(n int) (hosts []int) {
	for i := range n {
		hosts = append(hosts, i)
	}
	return hosts
}

// holds checks a condition in JavaScript once.
func (b *browser) holds(what, condition string) {
	b.t.Helper()
	if b.script("Boolean("+condition+")") != "true" {
		b.t.Errorf("%s: false: %s", what, condition)
	}
}

// box returns the JavaScript for the position of an element.
func box(selector string) string {
	return "document.querySelector(" + quote(selector) + ").getBoundingClientRect()"
}

func TestOverviewWithManyProblems(t *testing.T) {
	s := simulateOutage(t, 6)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.reads("8 problems", "Container keeps crashing", "Storage failed", "Pod is not ready default/broken", "default/backup on host-0001")
	b.holds("no problem is called Other", `!document.querySelector(".problems").textContent.includes("Other")`)
	for _, size := range [][2]int64{{360, 640}, {800, 600}, {1280, 720}, {1920, 1080}} {
		b.do(chromedp.EmulateViewport(size[0], size[1]))
		b.holds(fmt.Sprint("the first host is on the first screen of ", size), box(".matrix a.mark")+".bottom < innerHeight")
		b.picture(fmt.Sprint("problems-", size[0]), size[0], size[1])
	}
	b.do(chromedp.EmulateViewport(1600, 900))
	b.holds("the Rollout column has the width that the hosts do not need", box(`td[data-column="Rollout"]`)+".width > 600")
	b.press("Show all (8 problems)")
	b.until(`(({scrollHeight, clientHeight}) => scrollHeight === clientHeight)(document.querySelector(".problems ul"))`)
	b.accessible("many problems")

	// A DaemonSet without an available pod is not blue, whether its pods fail or start.
	const blue = `[...document.querySelectorAll(%s)].filter((e) => {
		const style = getComputedStyle(e), [r, g, b] = (e.matches("rect") ? style.fill : style.color).match(/\d+/g).map(Number);
		return b > r + 20;
	}).length === 0`
	for _, state := range []string{"failing", "starting or stopping"} {
		b.look("#/")
		b.until(`document.querySelector('[data-key="default/broken"] .bar')?.ariaLabel === "6 ` + state + `"`)
		b.holds("the row is not blue", fmt.Sprintf(blue, quote(`[data-key="default/broken"] :is(rect, .number, .rollout)`)))
		b.look("#/daemonset/default/broken")
		b.until(`document.querySelector(".badge.bad")`)
		b.holds("the page is not blue", fmt.Sprintf(blue, quote(".badge, rect")))
		s.change("broken", func(told *daemonset.Status) { told.Code, told.Since = daemonset.CodeContainerCreating, time.Now() }, allHosts(6)...)
	}
}

func TestEveryViewFitsAPhone(t *testing.T) {
	s := simulateOutage(t, 70) // a large fleet; a filter makes it small
	b := open(t, s.Config(t, "bob", "picket:operators"))
	fits := func(view string) {
		t.Helper()
		for _, width := range []int64{390, 360} {
			b.do(chromedp.EmulateViewport(width, 740))
			b.until(`[document.documentElement, document.querySelector("dialog")].every((e) => e.scrollWidth <= e.clientWidth)`)
		}
		b.picture("phone-"+view, 360, 1500)
	}
	for _, view := range []struct{ name, hash, reads string }{
		{"large", "#/", "8 problems"},
		{"small", "#/?q=rack=r01", "host-0004"},
		{"host", "#/host/host-0001", "Conditions"},
		{"pod", "#/pod/default/" + s.podOf(longName, 0).Name, "Containers"},
		{"daemonset", "#/daemonset/default/" + longName, "Revisions"},
	} {
		b.look(view.hash)
		b.reads(view.reads)
		b.script(`document.querySelectorAll("details").forEach((d) => (d.open = true))`)
		fits(view.name)
	}
	b.reads("kind: DaemonSet")
	b.do(chromedp.EmulateViewport(360, 740))
	b.accessible("a DaemonSet on a phone")
	b.press("Undo")
	b.reads("This restores revision 1")
	fits("dialog")
}

func TestRevisionsAndUndoShowTheDiff(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"})
	s.update(t, "web", "topology.kubernetes.io/zone=a", 1)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.look("#/daemonset/default/web")
	changes := func(in, want string) {
		t.Helper()
		b.until(`[...document.querySelectorAll(` + quote(in+" :is(del, ins)") + `)].map((e) => e.innerText.replaceAll(/\s+/g, " ")).join("") === ` + quote(want))
	}
	b.reads("Revision 2 (current)", "Changes from revision 1")
	changes(".revisions li:first-child", "- - image: web:1 + - image: web:2 ")
	b.picture("revisions", 1280, 900)
	b.press("Undo")
	changes("dialog", "- - image: web:2 + - image: web:1 ")
	b.picture("undo", 1280, 900)
}
