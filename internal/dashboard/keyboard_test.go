//go:build realhost

package dashboard_test

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

// Each cell of a large fleet is reached with keys, behind one stop of the tab key, and says where it is.
func TestKeyboard(t *testing.T) {
	s := simulate(t, 200, 2, []string{"logs", "web"}, func(o *api.Options) { o.NodeName, o.Fleet = "host-0001", alone{} })
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.until(`document.querySelectorAll("canvas").length === 2`)
	at := func(want string) {
		t.Helper()
		b.until(`document.activeElement.getAttribute("aria-label") === ` + quote(want))
	}
	press := func(keys string) { b.do(chromedp.KeyEvent(keys)) }

	b.script(`document.getElementById("grouping").focus()`)
	press(kb.Tab)
	s.change("web", crash, 1)
	b.reads("1 problem")
	at("host-0001 (ready)")
	below := b.script(`"host-" + String(1 + document.querySelector("canvas").perBand).padStart(4, "0")`)
	for _, step := range []struct{ keys, reads string }{
		{kb.ArrowRight, "host-0002 (ready)"},
		{kb.ArrowDown + kb.ArrowDown, "host-0002, default/web: failing"},
		{kb.ArrowDown, "host-0002, default/web: failing"},
		{kb.End, "host-0200, default/web: available"},
		{kb.ArrowUp + kb.ArrowLeft, "host-0199, default/logs: available"},
		{kb.Home + kb.PageDown, below + ", default/logs: available"},
		{kb.PageUp + kb.ArrowLeft, "host-0001, default/logs: available"},
	} {
		press(step.keys)
		at(step.reads)
	}
	s.change("logs", crash, 0)
	at("host-0001, default/logs: failing")
	b.picture("keyboard", 1280, 900)
	press(kb.Tab)
	b.until(`!document.activeElement.closest(".cursor")`)
	b.script(`document.querySelector(".cursor a").focus()`)
	press(kb.Enter)
	b.until(`location.hash.startsWith("#/pod/default/logs-")`)
	b.look("#/")
	b.until(`document.querySelectorAll("canvas").length === 2`)
	b.accessible("a large fleet")

	// Pages lead to each group, however few hosts it has.
	n := s.nodes["host-0011"].DeepCopy()
	n.Labels["rack"] = "r01-top"
	s.Cache.Set(apitest.Nodes, n)
	b.look("#/?group=rack")
	b.until(`document.querySelectorAll("canvas").length === 21`)
	b.script(`document.querySelector(".cursor a").focus()`)
	for _, step := range []struct{ keys, reads string }{
		{kb.Home + kb.ArrowRight + kb.PageDown, "host-0011, default/logs: available"},
		{kb.PageDown, "host-0012, default/logs: available"},
		{kb.ArrowRight + kb.PageUp + kb.PageUp, "host-0001, default/logs: failing"},
	} {
		press(step.keys)
		at(step.reads)
	}
}
