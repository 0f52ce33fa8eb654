//go:build realhost

package dashboard_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
)

// coloredLog has colors, markup, and sequences that would clear the screen, set a title and create a link in a terminal.
const coloredLog = "2026-01-02T03:04:05.123456789Z \x1b[32mINFO\x1b[0m listening on :8080\r\n" +
	"2026-01-02T03:04:06.123456789Z \x1b[1;31mERROR\x1b[m disk (sda) \x1b[38;5;21mis\x1b[38;2;250;220;0m full\x1b[39m " + markup + "\n" +
	"\x1b[2J\x1b]0;title\x07\x1b]8;;javascript:0\x1b\\link\x1b]8;;\x1b\\\x1b(B\x1b[>4;1m\b\u202e \x1b]never terminated\n" +
	"\x1b[38:2::0:200:200mcyan\x1b[7minverse\x1b[0m\n"

// allColors has every combination of a text color and a background.
func allColors() string {
	var text strings.Builder
	for background := 40; background <= 47; background++ {
		for _, color := range []int{30, 31, 32, 33, 34, 35, 36, 37, 90} {
			fmt.Fprintf(&text, "\x1b[%d;%dm text \x1b[0m", color, background)
		}
		text.WriteString("\n")
	}
	return text.String()
}

func TestLog(t *testing.T) {
	s := simulateShop(t)
	more := make(chan string, 1)
	s.Backend.OnLogs = func(ctx context.Context, _ *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
		if opts.TailLines == nil {
			fmt.Fprintln(w, "the oldest line")
		}
		fmt.Fprint(w, coloredLog+allColors())
		for opts.Follow {
			select {
			case text := <-more:
				fmt.Fprint(w, text)
			case <-ctx.Done():
				return nil
			}
		}
		return nil
	}
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.setZone("UTC")
	b.script(`window.violations = 0; addEventListener("securitypolicyviolation", () => violations++)`)
	b.look("#/pod/default/" + s.podOf("web", 1).Name)
	texts := func(selector, want string) {
		t.Helper()
		b.until(`[...document.querySelectorAll(` + quote(selector) + `)].map((e) => e.textContent).join("|") === ` + quote(want))
	}
	texts(".line:nth-child(-n+4)", "2026-01-02 03:04:05+00:00 INFO listening on :8080\n|2026-01-02 03:04:06+00:00 ERROR disk (sda) is full "+markup+"\n|link\ufffd \n|cyaninverse\n")
	texts(".line:nth-child(-n+4) :is(.fg-green, .fg-red.bold, .fg-blue, .fg-yellow, .fg-cyan, .bg-cyan)", "INFO|ERROR|is| full|cyan|inverse")
	b.holds("the error is red", `getComputedStyle(document.querySelector(".fg-red")).color === "rgb(176, 31, 25)"`)
	b.holds("the log creates no elements", `!document.querySelector(".log :not(span)") && violations === 0`)
	b.picture("log", 1280, 900)
	b.accessible("a log with colors")

	b.holds("chunks may end anywhere", `true === `+b.script(`import("./ansi.js").then(({ AnsiDecoder }) => {
		const decode = (chunks, decoder = new AnsiDecoder()) => chunks.flatMap((c) => decoder.write(c)).flatMap((s) => [...s.text].map((c) => c + s.style)).join();
		const log = `+quote(coloredLog)+`, want = decode([log]);
		return decode([...log]) === want && [...log].every((_, i) => decode([log.slice(0, i), log.slice(i)]) === want);
	})`))

	// A search ignores case and colors, and also applies to new lines.
	b.script(`document.querySelector('[aria-label="Search the log"]').focus()`)
	b.do(chromedp.KeyEvent("error disk ("))
	b.reads("Found in 1 of the last 12 lines")
	texts(".log mark", "ERROR| disk (")
	more <- "another \x1b[31merror\x1b[0m disk (sdb)\nno match\n"
	b.reads("Found in 2 of the last 14 lines", "another error disk (sdb)")
	b.holds("other lines are hidden", `!document.querySelector(".log").innerText.includes("listening")`)
	b.picture("log-search", 1280, 900)
	more <- strings.Repeat("filler\n", 6000)
	b.reads("Found in 0 of the last 5,000 lines")

	if got := b.script(`fetch(document.querySelector('a[download$="_web.log"]').href).then((r) => r.text())`); got != "the oldest line\n"+coloredLog+allColors() {
		t.Errorf("the download is %q", got)
	}
}
