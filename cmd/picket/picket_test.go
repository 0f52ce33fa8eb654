package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"picket": main})
}

// startHost serves an agent's API with one node and one running pod, whose shell knows a few commands. It is the first of a fleet,
// of which host-02 runs a pod too, and host-03 was deleted.
func startHost(t testing.TB, options ...func(*api.Options)) *apitest.Host {
	t.Helper()
	saved := backup.File{Format: backup.Format, Fleet: "prod", Host: "host-01", Picketd: "v0.1.0-test", Objects: []backup.Object{
		{Key: "DaemonSet/default/web", Body: json.RawMessage(`{"object":{"metadata":{"name":"web"}}}`)},
		{Key: "Secret/default/key", Body: json.RawMessage(`{"object":{"data":{"key":"c2VjcmV0"}}}`)},
	}}
	fleet := apitest.StartFleet(t, []pki.Host{{Node: "host-01", Door: true}, {Node: "host-02", Door: true}, {Node: "host-03", Door: true}},
		func(o *api.Options) {
			o.Backups, o.Revocations, o.Promoter = apitest.Backups{File: saved}, new(apitest.Revocations), apitest.Promoter(promoted)
			o.Describe = func() fleetinfo.Info { return fleetinfo.Info{Name: "prod", Doors: []fleetinfo.Door{{Name: "host-02"}}} }
			o.Confirmations = apitest.Confirmations{
				"cut":    {{Type: pki.CauseNotConfirmed, Field: "host-02", Message: "door host-02 has not confirmed"}},
				"full":   {{Type: pki.CauseNotSaved, Message: "not saved on host-02"}},
				"memory": {{Type: pki.CauseNotDurable, Message: "saved nowhere"}},
			}
			for _, option := range options {
				option(o)
			}
		})
	fleet.Delete("host-03")
	host, other := serve(fleet.Host("host-01")), serve(fleet.Host("host-02"))
	other.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, _ *corev1.PodLogOptions, w io.Writer) error {
		_, err := fmt.Fprintln(w, "Hello from host-02")
		return err
	}
	return host
}

func runningPod(name, node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "web", Image: "busybox"}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{
			Name: "web", Ready: true, ContainerID: "containerd://web", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		}}},
	}
}

// serve fills a host with what the fleet shows, and makes its containers work.
func serve(host *apitest.Host) *apitest.Host {
	host.Cache.Set(apitest.Namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}})
	host.Cache.Set(apitest.Nodes, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "host-01"},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	})
	host.Cache.Set(apitest.Pods, runningPod("web-x2z4k", "host-01"))
	host.Cache.Set(apitest.Pods, runningPod("web-on-02", "host-02"))
	host.Backend.OnExec = func(_ context.Context, _ *corev1.Pod, _ string, e api.Exec) (int, error) {
		switch e.Command[0] {
		case "cat":
			_, err := io.Copy(e.Stdout, e.Stdin)
			return 0, err
		case "fail":
			fmt.Fprintln(e.Stderr, "it failed")
			return 42, nil
		}
		_, err := fmt.Fprintln(e.Stdout, strings.Join(e.Command, " "))
		return 0, err
	}
	host.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
		_, err := fmt.Fprintf(w, "Hello from %s\n", opts.Container)
		return err
	}
	host.Backend.OnWhy = why
	return host
}

// why is of web, which is blocked, and of done in the namespace shop, which no host runs.
func why(name types.NamespacedName) (*whyinfo.Why, error) {
	answer := &whyinfo.Why{ObjectMeta: metav1.ObjectMeta{Namespace: name.Namespace, Name: name.Name}}
	switch name.String() {
	case "shop/done":
		answer.Rollout = whyinfo.Rollout{State: reasons.Complete, Message: "complete: no host is to run it"}
		answer.Waves = []whyinfo.Wave{{Selector: "canary=true", State: whyinfo.WaveDone}, {State: whyinfo.WaveDone}}
	case "default/waves":
		end := metav1.NewTime(time.Date(2026, 12, 21, 12, 13, 5, 0, time.UTC))
		answer.Rollout = whyinfo.Rollout{
			State: reasons.Held, Message: "held: 2 of 9 pods are updated; wave 2 of 3 (zone=a) is updated and awaits promotion", Command: "picket rollout promote ds/waves",
		}
		answer.Rollout.TurnSeconds = 30
		answer.Waves = []whyinfo.Wave{
			{Selector: "canary=true", State: reasons.Soaking, SoakSeconds: 600, Hosts: 1, Updated: 1, Available: 1, Until: &end},
			{Selector: "zone=a", State: reasons.Held, Hold: true, Hosts: 1, Updated: 1, Available: 1},
			{State: whyinfo.WaveWaiting, Hosts: 7},
		}
	case "shop/failing":
		answer.Rollout = whyinfo.Rollout{State: reasons.Progressing, Revision: 2}
		answer.Waves = []whyinfo.Wave{{Selector: "canary=true", State: whyinfo.WaveOpen, Hosts: 1, Updated: 1}, {State: whyinfo.WaveWaiting, Hosts: 2}}
		answer.Hosts = []whyinfo.Host{{Host: "host-01", Placed: true, Wave: 1, Current: true, State: reasons.NotReady, Reason: "CrashLoopBackOff"}}
	case "default/web":
		answer.Rollout = whyinfo.Rollout{
			State: reasons.Blocked, Message: "blocked: 1 of 3 pods are updated; host-03, lost in the update, may come back", Command: "picket delete node host-03",
		}
		answer.Hosts = []whyinfo.Host{
			{Host: "host-01", Placed: true, By: "disktype=ssd", Pod: "web-x2z4k", Revision: 3, RevisionHash: "5d4f", Current: true, State: reasons.Available},
			{Host: "host-02", Placed: true, By: "disktype=ssd", Pod: "web-aaaaa", Revision: 2, RevisionHash: "6b8c", State: reasons.Available, Message: "waiting for host-03"},
			{Host: "host-03", Placed: true, Guess: true, Pod: "web-bbbbb", RevisionHash: "7f9c", State: reasons.Silent, Message: "no word from it since noon"},
			{Host: "host-04", By: "taint dedicated=gpu:NoSchedule is not tolerated", State: reasons.NotPlaced},
		}
	default:
		return nil, apierrors.NewNotFound(apitest.DaemonSets, name.Name)
	}
	return answer, nil
}

// promoted ends the first wave of waves; all hosts of done are updated, and web has no waves.
func promoted(name types.NamespacedName, p api.Promotion) (string, error) {
	why := ""
	switch name.String() {
	case "default/waves", "shop/failing":
		if p.Generation > 1 { // it has 1
			return "", api.NewOtherGeneration(apitest.DaemonSets, name.Name, 1, p.Generation)
		}
		if p.All {
			return "the last wave is next", nil
		}
		return "wave 1 of 2 (canary=true) is over", nil
	case "shop/done":
		why = "all hosts already run the current revision"
	case "default/web":
		why = "the DaemonSet has no waves; define them with the annotation picket.io/waves"
	default:
		return "", apierrors.NewNotFound(apitest.DaemonSets, name.Name)
	}
	return "", apierrors.NewConflict(apitest.DaemonSets, name.Name, errors.New(why))
}

// TestScripts runs picket as people do, as a process of its own, against an agent's API on a unix socket and on TLS.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(env *testscript.Env) error {
			var options []func(*api.Options)
			if strings.HasSuffix(env.WorkDir, "-prune") {
				options = append(options, withEmptiedDirectory)
			}
			if strings.HasSuffix(env.WorkDir, "-each") {
				options = append(options, withEachReports)
			}
			if strings.HasSuffix(env.WorkDir, "-reboot_old") {
				options = append(options, func(o *api.Options) { o.Describe = nil })
			}
			start := startHost
			if strings.HasSuffix(env.WorkDir, "-why_job") {
				start = startHostWithJobs
			}
			host := start(env.T().(testing.TB), options...)
			env.Setenv("SOCKET", host.Socket)
			env.Setenv("PICKET_SOCKET", host.Socket)
			env.Setenv("ADMIN", host.Kubeconfig(env.T().(testing.TB), "alice", apitest.Admins))
			env.Setenv("OPERATOR", host.Kubeconfig(env.T().(testing.TB), "olga", apitest.Operators))
			env.Setenv("VIEWER", host.Kubeconfig(env.T().(testing.TB), "vera", apitest.Viewers))
			env.Setenv("API", strings.TrimPrefix(host.URL, "https://"))
			env.Setenv("HOME", filepath.Join(env.WorkDir, "home"))
			// A trap: whoever reads it talks to nobody.
			env.Setenv("KUBECONFIG", filepath.Join(env.WorkDir, "home", ".kube", "config"))
			return nil
		},
	})
}

// process is a picket process against the host's socket.
func process(t testing.TB, host *apitest.Host, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// The race detector does not see that a child's requests follow the test's changes to the server, but it orders reads after writes.
	if err := os.WriteFile(os.DevNull, []byte{0}, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Args[0] = "picket"
	cmd.Env = append(os.Environ(), "PICKET_SOCKET="+host.Socket, "HOME="+t.TempDir(), "XDG_CACHE_HOME=")
	return cmd
}

// A garbage collection would take a good part of a short command's time, most of all on a host with many processors.
func TestShortCommandsCollectNothing(t *testing.T) {
	cmd := process(t, startHost(t), "get", "daemonsets")
	cmd.Env = append(cmd.Env, "GODEBUG=gctrace=1")
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "gc 1 @") {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestLogsFollow holds that a line is shown when it is written, not when the log ends.
func TestLogsFollow(t *testing.T) {
	host := startHost(t)
	seen := make(chan struct{})
	host.Backend.OnLogs = func(ctx context.Context, _ *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
		if !opts.Follow {
			t.Error("the server was not asked to follow")
		}
		fmt.Fprintln(w, "first")
		select {
		case <-seen:
		case <-ctx.Done():
			return ctx.Err()
		}
		_, err := fmt.Fprintln(w, "last")
		return err
	}
	cmd := process(t, host, "logs", "-f", "web-x2z4k")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "first" {
		t.Errorf("the first line is %q", lines.Text())
	}
	close(seen)
	if !lines.Scan() || lines.Text() != "last" {
		t.Errorf("the last line is %q", lines.Text())
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("logs -f: %v\n%s", err, errOut.String())
	}
}

// TestStartIsLight holds that packages do little before main runs. kubectl's translations alone would allocate another 4 MB.
func TestStartIsLight(t *testing.T) {
	cmd := process(t, startHost(t), "version", "--client")
	cmd.Env = append(cmd.Env, "GODEBUG=inittrace=1", "LC_ALL=en_US.UTF-8")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	total := 0
	for _, init := range regexp.MustCompile(`(?m)^init (\S+) .* (\d+) bytes`).FindAllSubmatch(out, -1) {
		n, _ := strconv.Atoi(string(init[2]))
		total += n
	}
	limit := 10 << 20 // picket needs 7.4 MiB, and the server that the tests link 1.2 MiB; the growth of maps varies by 50 kB between runs
	if hasRaceDetector() {
		limit += 2 << 20 // the race detector makes allocations larger
	}
	if total == 0 || total > limit {
		t.Errorf("the packages allocate %d bytes", total)
	}
}

func hasRaceDetector() bool {
	build, _ := debug.ReadBuildInfo()
	return slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// BenchmarkStart prints what a command costs from its start to its end, with an agent and a warm cache; beside it what an unmodified
// kubectl, built in the same way, needs to start and say its version, without any server. Medians.
func BenchmarkStart(b *testing.B) {
	host := startHost(b)
	dir := b.TempDir()
	build := exec.CommandContext(b.Context(), "go", "build", "-trimpath", "-ldflags=-s -w", "-o", dir+string(os.PathSeparator), ".", "../../scripts/kubectl")
	if out, err := build.CombinedOutput(); err != nil {
		b.Fatalf("cannot build: %v\n%s", err, out)
	}
	home := b.TempDir()
	manifest := filepath.Join(dir, "web.yaml")
	const web = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: busybox}]}}}}`
	if err := os.WriteFile(manifest, []byte(web), 0o600); err != nil {
		b.Fatal(err)
	}
	took := map[string][]time.Duration{}
	commands := map[string]string{
		"kubectl": "kubectl version --client", "get": "picket get ds", "yaml": "picket get pods -o yaml", "version": "picket version --client", "apply": "picket apply -f " + manifest,
	}
	for b.Loop() {
		for name, line := range commands {
			args := strings.Fields(line)
			cmd := exec.CommandContext(b.Context(), filepath.Join(dir, args[0]), args[1:]...)
			cmd.Env = []string{"PICKET_SOCKET=" + host.Socket, "HOME=" + home}
			began := time.Now()
			if out, err := cmd.CombinedOutput(); err != nil {
				b.Fatalf("%s: %v\n%s", line, err, out)
			}
			took[name] = append(took[name], time.Since(began))
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, all := range took {
		slices.Sort(all)
		b.ReportMetric(float64(all[len(all)/2].Microseconds())/1000, name+"-ms")
	}
}
