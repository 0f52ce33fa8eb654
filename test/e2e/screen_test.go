//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// These tests run apply --wait in tmux, which gives it a pseudo-terminal and interprets its output. -update writes testdata/screens.

// screenDaemon reads a Secret, so that the test can also change that.
const screenDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "trap 'exit 0' TERM; echo version 0; while true; do sleep 0.1; done"]
        envFrom: [{secretRef: {name: login}}]
---
{apiVersion: v1, kind: Secret, metadata: {name: login}, data: {password: b25l}}
`

func TestRealScreensOfAnUpdate(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	f.Timeout = 2 * time.Minute
	door := f.Hosts[0]
	f.Run(door, screenDaemon, "apply", "--wait", "-f", "-")
	f.protect()
	f.setDefaults(`"wave-soak": "10s, 0s"`)
	s := f.openScreen(door)
	version := func(n int) string { return strings.Replace(screenDaemon, "version 0", fmt.Sprint("version ", n), 1) }

	s.apply("", version(1))
	s.expect("soak", s.await(`(?s)left.*To skip the wait.*--all$`))
	s.expectMovement()
	s.expectColor(true)
	s.expectLast("good")

	// The DaemonSet precedes the Secret, and its own manifest is unchanged.
	s.apply("NO_COLOR=1", strings.Replace(version(1), "b25l", "dHdv", 1))
	s.await(`watching .* left`)
	s.expectColor(false)
	s.resize(40)
	s.expect("narrow", s.awaitCapture(`\n  picket rollout promote ds/web --all$`))
	s.resize(80)
	s.await(`To skip the wait: picket`)
	s.tmux("send-keys", "C-c")
	s.expectLast("interrupted")
	s.run("picket rollout status ds/web")
	s.expectLast("status")

	s.apply("", strings.Replace(version(2), "while true", "whle true", 1))
	s.expectLast("rollback")

	s.apply("", strings.Replace(version(3), "{name: web}", "{name: web, annotations: {picket.io/wave-soak: Hold}}", 1))
	s.expectLast("hold")
	f.Run(door, "", "rollout", "promote", "ds/web", "--all")
	f.Run(door, "", "rollout", "status", "ds/web")

	f.Must(f.Hosts[2].Crash())
	f.Run(door, "", "wait", "node/host-03", "--for=condition=Ready=Unknown", "--timeout=2m")
	s.apply("", version(4))
	s.expectLast("host-off")

	s.apply("TERM=dumb", version(5))
	s.expectLast("dumb")
}

// tmuxScreen is a terminal of 80 columns and 24 rows, with a shell on a host.
type tmuxScreen struct {
	*realFleet
	dir string
}

func (f *realFleet) openScreen(h *lab.Host) tmuxScreen {
	s := tmuxScreen{f, f.T.TempDir()}
	picket := h.Picket(f.T.Context())
	env := append(picket.Env, "PATH="+filepath.Dir(picket.Path)+":/usr/bin:/bin", "PS1=[$?] ", "TERM=xterm", "LANG=C.UTF-8")
	shell := append(append([]string{"env", "-i"}, env...), "bash", "--norc")
	s.tmux(append([]string{"new-session", "-d", "-x", "80", "-y", "24", "-c", s.dir}, shell...)...)
	f.T.Cleanup(func() { s.tmux("kill-server") })
	s.tmux("set-option", "status", "off")
	s.await(prompt)
	return s
}

// prompt matches the end of a screen whose command has exited.
const prompt = `\[(\d+)\]$`

func (s tmuxScreen) tmux(args ...string) string {
	s.T.Helper()
	out, err := exec.Command("tmux", append([]string{"-u", "-f", os.DevNull, "-S", filepath.Join(s.dir, "tmux")}, args...)...).CombinedOutput()
	if err != nil {
		s.T.Fatalf("tmux %s: %v: %s", args[0], err, out)
	}
	return strings.TrimSpace(string(out))
}

// run starts a command at the bottom of the screen, as most users do.
func (s tmuxScreen) run(command string) {
	s.tmux("send-keys", "seq 30", "Enter")
	s.await(`^` + prompt)
	s.tmux("send-keys", strings.TrimSpace(command), "Enter")
	s.await(`picket`)
}

func (s tmuxScreen) apply(environment, manifest string) {
	s.Must(os.WriteFile(filepath.Join(s.dir, "web.yaml"), []byte(manifest), 0o600))
	s.run(environment + " picket apply -f web.yaml --wait")
}

func (s tmuxScreen) resize(columns int) {
	s.tmux("resize-window", "-x", fmt.Sprint(columns), "-y", "24")
}

// await returns all lines since the start of the command as soon as they match. A line that the terminal has broken counts as one.
func (s tmuxScreen) await(pattern string) string {
	s.T.Helper()
	return s.awaitCapture(pattern, "-J")
}

func (s tmuxScreen) awaitCapture(pattern string, flags ...string) (text string) {
	s.T.Helper()
	labtest.Eventually(s.T, s.Timeout, "the screen matches "+pattern, func() error {
		text = s.tmux(append([]string{"capture-pane", "-p", "-S", "-"}, flags...)...)
		text = regexp.MustCompile(`(?m) +$`).ReplaceAllString(text, "")
		text = regexp.MustCompile(`(?s)^.*\n29\n30\n`).ReplaceAllString(text, "")
		if !regexp.MustCompile(pattern).MatchString(text) {
			return fmt.Errorf("it shows:\n%s", text)
		}
		return nil
	})
	return text
}

// screenVariables replace what depends on timing.
var screenVariables = []struct{ pattern, replacement string }{
	{`^\[\d+\] `, "$ "},
	{`[⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏]`, "⠋"},
	{`[█░]{12}`, "████░░░░░░░░"},
	{`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ`, "TIME"},
	{`\d\d:\d\d:\d\d`, "12:00:00"},
	{`\b(\d+m)?[\d.]+s\b`, "3s"},
	{`(?m)^(Warning: daemon set "web": the new pod|host-02: pod web-).*\n`, ""}, // TestRealWaitForABadChange has the causes
	{`(?m)^12:00:00 .*(stopping|starting|preparing) the \w+ pod\n`, ""},
	{`(?m)\n\(3s\)$| \(3s\)$`, " (3s)"},
	{`(container web|a container) exited`, "container web exited"},
}

// expect compares a screen with its file.
func (s tmuxScreen) expect(name, text string) {
	s.T.Helper()
	text += "\n"
	for _, v := range screenVariables {
		text = regexp.MustCompile(v.pattern).ReplaceAllLiteralString(text, v.replacement)
	}

	path := filepath.Join("testdata", "screens", name+".txt")
	if *update {
		s.Must(os.WriteFile(path, []byte(text), 0o644))
	}
	if want := readFile(s.T, path); text != want {
		s.T.Errorf("the screen differs from %s:\n%s", path, text)
	}
}

// expectLast is expect for the screen that a command leaves. Its prompt has the exit code.
func (s tmuxScreen) expectLast(name string) {
	s.T.Helper()
	s.expect(name, s.await(`\n`+prompt))
}

// expectMovement checks that the screen changes during a soak, although the fleet does not.
func (s tmuxScreen) expectMovement() {
	s.T.Helper()
	left := regexp.MustCompile(`\d+s left`)
	before := left.FindString(s.await(left.String()))
	s.Until("the time that is left changes", func() bool { return left.FindString(s.await(left.String())) != before })
}

func (s tmuxScreen) expectColor(want bool) {
	s.T.Helper()
	if text := s.awaitCapture("", "-e"); strings.Contains(text, "\x1b[3") != want {
		s.T.Errorf("the screen should have colors: %t, but it is %q", want, text)
	}
}
