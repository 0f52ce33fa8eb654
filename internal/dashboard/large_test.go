//go:build realhost

package dashboard_test

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/systeminfo"
	"github.com/chromedp/chromedp"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// 5,000 hosts with 20 daemon sets are shown at once, and each change of one cell.
func TestPagesOfALargeFleet(t *testing.T) {
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprintf("agent-%02d", i+1))
	}
	s := simulate(t, 5000, 5, names)
	s.change("agent-03", crash, 700, 701, 2900)
	config := s.Config(t, "ann", "picket:viewers")
	b := open(t, config)
	drawn := `document.querySelectorAll("canvas").length === 5 && document.querySelector("h1").textContent.includes("problem") && !document.querySelector(".rollout:empty")`
	b.until(drawn)
	t.Logf("loaded anew: %s", b.loading(drawn))
	t.Logf("the page is drawn in %s ms", b.script(`(() => { const t = performance.now(); for (let i = 0; i < 10; i++) document.dispatchEvent(new Event("visibilitychange")); return ((performance.now() - t) / 10).toFixed(1); })()`))
	bare, send := bareMessages(t, b)
	for i := range 8 {
		text := fmt.Sprintf("message %d", i)
		floor, least := bare.shows(text, func() { send <- text })
		took, worked := b.shows("agent-07 on host-0043", func() { s.change("agent-07", crash, 42) })
		t.Logf("a change was shown after %v, for which the processors worked %v; a bare message after %v and %v", took, worked, floor, least)
		s.change("agent-07", func(told *daemonset.Status) { told.Ready, told.Available, told.Code = true, true, 0 }, 42)
		b.until(`!document.body.textContent.includes("agent-07 on host-0043")`)
	}
	b.picture("large", 1440, 1000)
	b.look("#/?group=rack")
	b.until(`document.querySelectorAll("canvas").length === 50`)
	b.picture("racks", 1440, 1000)

	other := open(t, config) // at the end: its dashboard watches the fleet, too
	t.Logf("first view: %s", other.loading(drawn))
}

// bareMessages opens a tab that shows what it is sent, and no more. Nothing on a page can change faster.
func bareMessages(t *testing.T, b *browser) (*browser, chan<- string) {
	send := make(chan string)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/events" {
			_, _ = io.WriteString(w, `<body><script>new EventSource("events").onmessage = (e) => (document.body.textContent = e.data)</script>`)
			return
		}
		w.Header().Set("Content-Type", "text/event-stream")
		for text := range send {
			_, _ = fmt.Fprintf(w, "data: %s\n\n", text)
			_ = http.NewResponseController(w).Flush() // the test waits for the text
		}
	}))
	t.Cleanup(func() {
		close(send)
		server.Close()
	})
	return b.tab(server.URL), send
}

// shows returns how long after a change the page has a text, and how long the processors worked for that.
func (b *browser) shows(text string, change func()) (took, worked time.Duration) {
	b.t.Helper()
	b.script(`window.shown = new Promise((shown) => {
		const look = new MutationObserver(() => {
			if (!document.body.textContent.includes(` + quote(text) + `)) return;
			look.disconnect();
			shown(performance.timeOrigin + performance.now());
		});
		look.observe(document.body, { subtree: true, childList: true, characterData: true });
	}); 0`)
	before := b.processors()
	began := time.Now()
	change()
	shown, err := strconv.ParseFloat(b.script("window.shown"), 64)
	if err != nil {
		b.t.Fatal(err)
	}
	return time.UnixMicro(int64(shown * 1000)).Sub(began).Round(time.Millisecond), b.processors() - before
}

// What a browser gets for its first view of a large fleet is small, whatever it shows.
func TestFirstViewIsSmall(t *testing.T) {
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprintf("agent-%02d", i+1))
	}
	s := simulate(t, 5000, 5, names)
	for i := range 500 {
		s.change("agent-03", crash, 7*i)
	}
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	_, token, _ := strings.Cut(link, "?")
	total := 0
	files, err := os.ReadDir("web")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		code, body, _ := get(t, ask(t, base+"/"+file.Name(), "Accept-Encoding", "gzip"))
		if code != http.StatusOK {
			t.Errorf("%s: %d", file.Name(), code)
		}
		total += len(body)
	}
	t.Logf("the files have %d bytes", total)

	response, err := http.DefaultTransport.RoundTrip(ask(t, base+"/data/live?"+token, "Accept-Encoding", "gzip"))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	sent := &counter{Reader: response.Body}
	plain, err := gzip.NewReader(sent)
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(plain)
	for known := 0; known < len(names); { // until the cells of all daemon sets are there
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		known += strings.Count(line, `"revisionHash":"`)
	}
	t.Logf("the picture has %d bytes", sent.n)
	if total += sent.n; total > 200_000 {
		t.Errorf("the first view takes %d bytes", total)
	}
}

type counter struct {
	io.Reader
	n int
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.n += n
	return n, err
}

// ask is a request with headers.
func ask(t testing.TB, url string, headers ...string) *http.Request {
	t.Helper()
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return r
}

// loading loads the page anew and returns how long it took until a condition held. The time of the processors tells it for a machine that has
// nothing else to do.
func (b *browser) loading(condition string) string {
	before := b.processors()
	b.do(chromedp.Reload())
	b.until(condition)
	return b.script("performance.now().toFixed()") + " ms; the processors worked for " + (b.processors() - before).Round(time.Millisecond).String()
}

// processors returns how long they have worked for the browser, the dashboard and the simulated fleet.
func (b *browser) processors() time.Duration {
	b.t.Helper()
	info, err := chromedp.CallBrowser(b, systeminfo.GetProcessInfo, cdp.Empty{})
	if err != nil {
		b.t.Fatal(err)
	}
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
		b.t.Fatal(err)
	}
	all := time.Duration(own.Utime.Nano() + own.Stime.Nano())
	for _, p := range info.ProcessInfo {
		all += time.Duration(p.CPUTime * float64(time.Second))
	}
	return all
}
