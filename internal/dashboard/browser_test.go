//go:build realhost

package dashboard_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/internal/dashboard"
	"github.com/picketd/picket/internal/testkit/polltest"
)

// browser is a tab of a Chromium without a window. A script that fails in it fails the test.
type browser struct {
	context.Context
	t testing.TB
}

// serveAs serves the dashboard for a user of an API, and returns its address and the link for that user.
func serveAs(t testing.TB, config *rest.Config) (base, link string) {
	t.Helper()
	server, session := serverOf(t, config)
	return server.URL, server.URL + session.Path()
}

func serverOf(t testing.TB, config *rest.Config) (*httptest.Server, *dashboard.Session) {
	t.Helper()
	transport, err := rest.TransportFor(config)
	if err != nil {
		t.Fatal(err)
	}
	at, _, err := rest.DefaultServerURL(config.Host, "", schema.GroupVersion{}, rest.IsConfigTransportTLS(*config))
	if err != nil {
		t.Fatal(err)
	}
	session, api := dashboard.NewSession(), dashboard.API{Base: at, RoundTripper: transport}
	server := httptest.NewServer(session.Guard(dashboard.New(api, nil)))
	t.Cleanup(server.CloseClientConnections)
	return server, session
}

// open opens the dashboard of a user in a browser.
func open(t testing.TB, config *rest.Config) *browser {
	t.Helper()
	_, link := serveAs(t, config)
	return visit(t, link)
}

// visit opens a link in a browser of its own.
func visit(t testing.TB, link string) *browser {
	t.Helper()
	b := start(t)
	b.do(chromedp.Navigate(link))
	b.until(`location.pathname === "/" && document.querySelector("#state.live")`)
	return b
}

// tab opens an address in another tab.
func (b *browser) tab(url string) *browser {
	b.t.Helper()
	ctx, end := chromedp.NewContext(b)
	b.t.Cleanup(end)
	other := &browser{Context: ctx, t: b.t}
	other.do(chromedp.Navigate(url))
	return other
}

// start starts a browser.
func start(t testing.TB) *browser {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("this machine has no chromium: scripts/install-deps.sh chromium=chromium installs it")
	}
	ctx, end := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox)...)
	t.Cleanup(end)
	ctx, close := chromedp.NewContext(ctx)
	t.Cleanup(close)
	b := &browser{Context: ctx, t: t}
	b.do(chromedp.EmulateViewport(1280, 900))
	if err := chromedp.Listen(ctx, func(event any) {
		if e, ok := event.(*runtime.EventExceptionThrown); ok {
			t.Errorf("a script failed: %s %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception)
		}
	}); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// look goes to a view.
func (b *browser) look(hash string) {
	b.t.Helper()
	b.script("location.hash = " + quote(hash))
}

func quote(text string) string {
	quoted, _ := json.Marshal(text) // a string can always be encoded
	return string(quoted)
}

// script runs JavaScript and returns what it evaluates to, as text.
func (b *browser) script(code string) string {
	b.t.Helper()
	result, err := chromedp.Run(b, chromedp.Evaluate[any](code, chromedp.EvalAwaitPromise))
	if err != nil {
		b.t.Fatalf("%s: %v", code, err)
	}
	return fmt.Sprint(result)
}

// reloadIfAborted reloads a page whose scripts did not load. Chromium aborts its requests with ERR_NETWORK_CHANGED when an address of the
// machine changes, as it does whenever another test starts a lab.
const reloadIfAborted = `if (globalThis.document?.readyState === "complete" && document.getElementById("state")?.textContent === "Connecting…") {
	document.getElementById("state").remove(); // reload only once
	location.reload();
}
`

// until waits for a condition in JavaScript.
func (b *browser) until(condition string) {
	b.t.Helper()
	holds := chromedp.Evaluate[bool](reloadIfAborted + "Boolean(" + condition + ")")
	met := polltest.Until(30*time.Second, func() bool {
		ok, err := chromedp.Run(b, holds)
		return ok && err == nil // an error: the browser goes to another page just now
	})
	if !met {
		b.t.Fatalf("did not come about: %s\n%s", condition, b.script("globalThis.document?.body.innerText"))
	}
}

// reads waits until the page has a text.
func (b *browser) reads(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.until("document.body.innerText.includes(" + quote(text) + ")")
	}
}

// press clicks on the button or link with a text.
func (b *browser) press(text string) {
	b.t.Helper()
	find := `[...document.querySelectorAll("button, a")].find((e) => e.textContent.trim() === ` + quote(text) + `)`
	b.until(find)
	b.script(find + ".click()")
}

// confirm clicks on the button of the dialog that runs the action.
func (b *browser) confirm() {
	b.t.Helper()
	b.until(`document.querySelector("#question[open] .go:enabled")`)
	b.script(`document.querySelector("#question .go").click()`)
}

// dark chooses the colours that the browser asks for.
func (b *browser) dark(on bool) {
	b.t.Helper()
	scheme := map[bool]string{true: "dark", false: "light"}[on]
	features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
	if _, err := chromedp.Call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features}); err != nil {
		b.t.Fatal(err)
	}
}

// accessible looks with axe-core for what keeps people from using the view: colours without contrast, parts without a name, and more.
func (b *browser) accessible(view string) {
	b.t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		b.t.Fatal(err)
	}
	found, _ := filepath.Glob(filepath.Join(cache, "picket", "axe-*", "axe.min.js")) // fails only for a bad pattern
	if len(found) == 0 {
		b.t.Skip("axe-core is not here: scripts/axe fetches it")
	}
	axe, err := os.ReadFile(found[len(found)-1])
	if err != nil {
		b.t.Fatal(err)
	}
	b.script("window.axe || (() => {" + string(axe) + "})(); true")
	for _, dark := range []bool{false, true} {
		b.dark(dark)
		if wrong := b.script(`axe.run().then((r) => r.violations.map((v) => v.impact + " " + v.id + ": " + v.nodes.map((n) => n.target + " " + n.failureSummary).join("; ")).join("\n"))`); wrong != "" {
			b.t.Errorf("%s, dark %v:\n%s", view, dark, wrong)
		}
	}
}

// picture writes what is seen to the directory that PICKET_PICTURES names.
func (b *browser) picture(name string, width, height int64) {
	b.t.Helper()
	dir := os.Getenv("PICKET_PICTURES")
	if dir == "" {
		return
	}
	b.do(chromedp.EmulateViewport(width, height))
	b.script("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
	png, err := chromedp.Run(b, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
	b.do(chromedp.EmulateViewport(1280, 900))
}

// get asks the server as a client without a browser.
func get(t testing.TB, request *http.Request) (code int, body string, header http.Header) {
	t.Helper()
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text), response.Header
}
