//go:build realhost

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// streamsSet has pods that can be asked, and one container to type to.
const streamsSet = `apiVersion: apps/v1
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
        command:
        - sh
        - -c
        - |
          trap 'exit 0' TERM
          echo first on $NODE; echo second
          mkdir -p /www; echo page of $NODE > /www/index.html
          httpd -p 127.0.0.1:8080 -h /www
          while true; do sleep 0.1; done
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
      - name: shell
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh]
        stdin: true
        tty: true
`

// streams is a fleet of two, with an unmodified kubectl that talks to the first about a pod of the second.
type streams struct {
	*realFleet
	pod string
}

func (s *streams) kubectl(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, labtest.Kubectl(s.T), append([]string{"--kubeconfig", s.Hosts[0].Kubeconfig}, args...)...)
}

// Everything that enters a running pod works through another host, as a user types it.
func TestRealFleetStreams(t *testing.T) {
	s := &streams{realFleet: newRealFleet(t, 2, 0, lab.Options{})}
	labtest.Kubectl(s.T) // builds it before any timeout runs
	s.Run(s.Hosts[0], streamsSet, "apply", "-f", "-")
	s.Until("the pods run", func() bool { return len(s.pods(s.Hosts[0])) == 2 })
	for _, p := range s.pods(s.Hosts[0]) {
		if on, name, _ := strings.Cut(p, "/"); on == "host-02" {
			s.pod = name
		}
	}
	s.Until("the page is there", func() bool { return s.try("exec", s.pod, "-c", "web", "--", "ls", "/www/index.html").code == 0 })
	for _, step := range []struct {
		name string
		test func(t *testing.T, s *streams)
	}{
		{"logs", testLogs},
		{"cp", testCopy},
		{"exec", testExec},
		{"port-forward", testPortForward},
		{"attach", testAttach},
		{"debug", testDebug},
		{"debug node", testDebugNode},
		{"run", testRun},
		{"leaks", testNothingIsLeft},
	} {
		t.Run(step.name, func(t *testing.T) { step.test(t, &streams{&realFleet{s.For(t)}, s.pod}) })
	}
}

// said is what a command has said in the end.
type said struct {
	out, err string
	code     int
}

func (s *streams) try(args ...string) said { return s.tryWith(nil, args...) }

func (s *streams) tryWith(stdin io.Reader, args ...string) said {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	cmd := s.kubectl(ctx, args...)
	var out, errOut bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &errOut
	err := cmd.Run()
	if cmd.ProcessState == nil {
		s.T.Fatal(err)
	}
	return said{out.String(), errOut.String(), cmd.ProcessState.ExitCode()}
}

// expect runs a command that is to do well, and to print what the pattern says.
func (s *streams) expect(pattern string, args ...string) {
	s.T.Helper()
	if r := s.try(args...); r.code != 0 || !regexp.MustCompile(`^(?s:`+pattern+`)$`).MatchString(r.out) {
		s.T.Errorf("kubectl %s: exit %d\n%s%s\nwant %s", strings.Join(args, " "), r.code, r.out, r.err, pattern)
	}
}

func testLogs(t *testing.T, s *streams) {
	all := func() string { return s.try("logs", "-l", "app=web", "--all-containers", "--prefix", "--tail=-1").out }
	s.Until("both logs are written", func() bool { return strings.Count(all(), "/web] second\n") == 2 })
	s.expect("second\n", "logs", s.pod, "-c", "web", "--tail=1")
	s.expect("first", "logs", s.pod, "-c", "web", "--limit-bytes=5")
	s.expect("first on host-02\nsecond\n", "logs", s.pod, "-c", "web", "--since=1h")
	s.expect("", "logs", s.pod, "-c", "web", "--since-time=2999-01-01T00:00:00Z")
	for _, host := range []string{"host-01", "host-02"} {
		if !regexp.MustCompile(`(?m)^\[pod/web-\w+/web\] first on ` + host + `$`).MatchString(all()) {
			t.Errorf("the logs of all lack %s:\n%s", host, all())
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	follower, followed := s.kubectl(ctx, "logs", "-f", s.pod, "-c", "web"), &screen{}
	follower.Stdout = followed
	s.Must(follower.Start())
	s.Until("logs -f follows", func() bool { return followed.String() == "first on host-02\nsecond\n" })
	s.try("exec", s.pod, "-c", "web", "--", "kill", "1") // which may end with the container, before it has ended itself
	if err := follower.Wait(); err != nil || followed.String() != "first on host-02\nsecond\n" {
		t.Errorf("logs -f: %v, %q", err, followed)
	}
	s.Until("it runs again", func() bool { return s.try("exec", s.pod, "-c", "web", "--", "ls", "/www/index.html").code == 0 })
	s.expect("first on host-02\nsecond\n", "logs", s.pod, "-c", "web", "--previous")
}

func testCopy(t *testing.T, s *streams) {
	dir := t.TempDir()
	data := bytes.Repeat([]byte("0123456789abcde\n"), 200_000)
	s.Must(os.WriteFile(filepath.Join(dir, "there"), data, 0o600))
	s.expect("", "cp", filepath.Join(dir, "there"), s.pod+":/tmp/file", "-c", "web")
	s.expect("tar: .*|", "cp", s.pod+":/tmp/file", filepath.Join(dir, "back"), "-c", "web")
	if back := readFile(t, filepath.Join(dir, "back")); back != string(data) {
		t.Errorf("%d of %d bytes came back", len(back), len(data))
	}
}

func testExec(t *testing.T, s *streams) {
	// The command's end is told, however much of its input nobody has read.
	input := strings.Repeat("unread\n", 500_000)
	if r := s.tryWith(strings.NewReader(input), "exec", "-i", s.pod, "-c", "web", "--", "sh", "-c", "read a; echo $a; exit 7"); r.code != 7 || r.out != "unread\n" {
		t.Errorf("a command that fails: %+v", r)
	}
	terminal := s.terminal("exec", "-it", s.pod, "-c", "web", "--", "sh")
	terminal.resized(t)
	terminal.types("exit 3\n")
	if code := terminal.ends(t); code != 3 {
		t.Errorf("exec -it ends with %d\n%s", code, terminal.out)
	}
}

func testAttach(t *testing.T, s *streams) {
	terminal := s.terminal("attach", "-it", s.pod, "-c", "shell")
	terminal.resized(t)
	terminal.types("exit\n")
	if code := terminal.ends(t); code != 0 {
		t.Errorf("attach -it ends with %d\n%s", code, terminal.out)
	}
	s.Until("the shell is started again", func() bool {
		return s.try("get", "pod", s.pod, "-o", `jsonpath={.status.containerStatuses[?(@.name=="shell")].restartCount} {.status.containerStatuses[?(@.name=="shell")].ready}`).out == "1 true"
	})
}

func testPortForward(t *testing.T, s *streams) {
	for _, target := range []string{"pod/" + s.pod, "ds/web"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd, out, failed := s.kubectl(ctx, "port-forward", target, ":8080", ":9"), &screen{}, &screen{}
		cmd.Stdout, cmd.Stderr = out, failed
		s.Must(cmd.Start())
		ports := regexp.MustCompile(`127\.0\.0\.1:(\d+) -> `)
		s.Until("it listens", func() bool { return len(ports.FindAllString(out.String(), -1)) == 2 })
		local := ports.FindAllStringSubmatch(out.String(), -1)
		page, err := fetchPage("http://127.0.0.1:" + local[0][1])
		if err != nil || !strings.HasPrefix(page, "page of host-0") || strings.HasPrefix(target, "pod") && page != "page of host-02\n" {
			t.Errorf("%s: %q %v", target, page, err)
		}
		if page, err := fetchPage("http://127.0.0.1:" + local[1][1]); err == nil {
			t.Errorf("%s: port 9 says %q", target, page)
		}
		s.Until("it says why", func() bool { return strings.Contains(failed.String(), "nothing is listening on port 9") })
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
}

func fetchPage(url string) (string, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 20 * time.Second}
	response, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	return string(page), err
}

func testDebug(t *testing.T, s *streams) {
	terminal := s.terminal("debug", s.pod, "-it", "--image=busybox:latest", "--image-pull-policy=IfNotPresent", "-c", "look", "--target=web", "--", "sh")
	terminal.resized(t)
	terminal.asks(t, "wget -qO- 127.0.0.1:8080", "page of host-02")
	terminal.asks(t, "tr '\\0' ' ' </proc/1/cmdline", "sh -c trap 'exit 0' TERM")
	terminal.types("exit\n")
	if code := terminal.ends(t); code != 0 {
		t.Errorf("debug ends with %d\n%s", code, terminal.out)
	}
	s.Until("its end is shown", func() bool {
		return strings.Contains(s.try("describe", "pod", s.pod).out, "Ephemeral Containers:\n  look:") &&
			s.try("get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].status.ephemeralContainerStatuses[*].state.terminated.exitCode}").out == "0"
	})
	s.expect("(?s).*", "debug", s.pod, "--copy-to=copy", "--same-node", "--set-image=*=busybox", "--container=web", "--", "sleep", "1000")
	s.expect(`pod/copy condition met\n`, "wait", "pod/copy", "--for=condition=Ready", "--timeout=60s")
	s.expect(`pod "copy" deleted.*`, "delete", "pod", "copy", "--grace-period=1")
}

func testDebugNode(t *testing.T, s *streams) {
	terminal := s.terminal("debug", "node/host-02", "-it", "--image=busybox")
	terminal.asks(t, "ls /host"+s.Hosts[1].Dir, "picketd.yaml")
	terminal.types("exit\n")
	if code := terminal.ends(t); code != 0 {
		t.Errorf("debug node ends with %d\n%s", code, terminal.out)
	}
	name := regexp.MustCompile(`node-debugger-host-02-\w+`).FindString(terminal.out.String())
	s.Until("it is over", func() bool { return strings.Contains(s.try("get", "pod", name).out, "Completed") })
	s.expect(`pod "`+name+`" deleted.*`, "delete", "pod", name)
	s.Until("it is gone", func() bool { return !strings.Contains(s.try("get", "pods").out, name) })
}

func testRun(t *testing.T, s *streams) {
	run := []string{"run", "--image=busybox", "--image-pull-policy=IfNotPresent", "--restart=Never"}
	s.Run(s.Hosts[0], "", append(run, "once", "--", "echo", "done")...)
	s.expect(`pod/once condition met\n`, "wait", "pod/once", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=50s")
	s.expect("done\n", "logs", "once")
	s.expect(`pod "once" deleted.*`, "delete", "pod", "once")
	terminal := s.terminal(append(run, "box", "--rm", "-it", `--overrides={"spec":{"nodeSelector":{"kubernetes.io/hostname":"host-02"}}}`)...)
	terminal.asks(t, "echo in $(hostname)", "in box")
	terminal.types("exit 3\n")
	if code := terminal.ends(t); code != 3 {
		t.Errorf("run ends with %d\n%s", code, terminal.out)
	}
	s.Until("it is gone", func() bool { return !strings.Contains(s.try("get", "pods").out, "box") })
}

// screen is what a command has printed so far.
type screen struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *screen) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// terminal is a command that runs in a terminal of its own.
type terminal struct {
	s      *streams
	cmd    *exec.Cmd
	master *os.File
	out    *screen
}

func (s *streams) terminal(args ...string) *terminal {
	s.T.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	s.Must(err)
	s.Must(unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	s.Must(err)
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	s.Must(err)
	defer slave.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	s.T.Cleanup(func() { cancel(); master.Close() })
	t := &terminal{s: s, cmd: s.kubectl(ctx, args...), master: master, out: &screen{}}
	t.cmd.Stdin, t.cmd.Stdout, t.cmd.Stderr = slave, slave, slave
	t.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	t.size(50, 20)
	s.Must(t.cmd.Start())
	go func() { _, _ = io.Copy(t.out, master) }()
	return t
}

func (t *terminal) size(columns, rows uint16) {
	t.s.T.Helper()
	t.s.Must(unix.IoctlSetWinsize(int(t.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: rows}))
}

func (t *terminal) types(text string) {
	t.s.T.Helper()
	_, err := t.master.WriteString(text)
	t.s.Must(err)
}

// asks types a command until the answer is there: a shell that is about to start hears nothing yet.
func (t *terminal) asks(test *testing.T, command, want string) {
	test.Helper()
	var asked time.Time
	t.s.Until(command+" says "+want, func() bool {
		if time.Since(asked) > time.Second {
			asked = time.Now()
			t.types(command + "\n")
		}
		return strings.Contains(t.out.String(), want)
	})
}

// resized has the terminal's size arrive at the other end, at first and when it changes.
func (t *terminal) resized(test *testing.T) {
	test.Helper()
	t.asks(test, "stty size", "20 50")
	t.size(77, 33)
	t.asks(test, "stty size", "33 77")
}

func (t *terminal) ends(test *testing.T) (code int) {
	test.Helper()
	_ = t.cmd.Wait()
	return t.cmd.ProcessState.ExitCode()
}
