//go:build realhost

package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/polltest"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// shared has one containerd for the whole test binary. Every test has a containerd namespace, directories and ports of its own.
var shared struct {
	sync.Mutex
	containerd *runtimetest.Containerd
	registry   *runtimetest.Registry
	binaries   string // directory of picketd, picket and picket-logger
	errs       []error
}

func TestMain(m *testing.M) {
	code := m.Run()
	shared.Lock()
	if shared.containerd != nil {
		shared.errs = append(shared.errs, shared.containerd.Close(), shared.registry.Close())
	}
	if err := errors.Join(shared.errs...); err != nil {
		fmt.Fprintln(os.Stderr, "cannot clean up:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

// share starts what the tests share, once.
func share(t testing.TB) {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if shared.containerd != nil {
		return
	}
	dir := labtest.Programs(t)
	registry, err := runtimetest.NewRegistry()
	if err != nil {
		t.Fatal(err)
	}
	image, err := runtimetest.Image{}.Build()
	if err == nil {
		err = errors.Join(registry.Push("busybox", image), registry.Push("busybox:1", image), registry.Push("busybox:2", image))
	}
	if err != nil {
		t.Fatal(err)
	}
	containerd, err := runtimetest.StartTemporary(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	shared.containerd, shared.registry, shared.binaries = containerd, registry, dir
}

// inMachine runs the calling test in a throw-away machine, and is true there (runtimetest.Machine).
func inMachine(t *testing.T, flags ...string) bool {
	t.Helper()
	if !runtimetest.InMachine() {
		share(t)
		t.Setenv(lab.EnvBinaries, shared.binaries)
	}
	return runtimetest.Machine(t, flags...)
}

var realHosts atomic.Int32

// realHost is a host with a configuration of its own; its agent runs in this process (start) or in one of its own (launch).
type realHost struct {
	t   testing.TB
	dir string
	cfg agent.Config
	log *logBuffer

	ownContainerd *runtimetest.Containerd // when not the shared one

	stop    func()
	removed func() // called when nothing runs any more, before its files go; may be nil
}

func newRealHost(t testing.TB) *realHost {
	t.Helper()
	share(t)
	dir, err := os.MkdirTemp("", "pk") // short: it holds unix sockets
	if err != nil {
		t.Fatal(err)
	}
	h := &realHost{t: t, dir: dir, log: &logBuffer{}, stop: func() {}}
	hosts := filepath.Join(dir, "certs.d")
	if err := shared.registry.WriteHosts(hosts, "docker.io"); err != nil {
		t.Fatal(err)
	}
	cfg := agent.DefaultConfig()
	cfg.Node = agent.NodeConfig{Name: "host-01", Labels: map[string]string{"disktype": "ssd"}, PressureThresholds: lab.PressureThresholds}
	cfg.API.Listen, cfg.API.PKI, cfg.Metrics.Listen = freeAddress(t), filepath.Join(dir, "pki"), freeAddress(t)
	cfg.Cluster.Bind = freeAddress(t)
	n := realHosts.Add(1)
	cfg.Runtime.Address, cfg.Runtime.Namespace = shared.containerd.Address, fmt.Sprintf("pk-%d-%d", os.Getpid(), n)
	cfg.Runtime.PodCIDR = fmt.Sprintf("10.%d.%d.0/24", 100+os.Getpid()%100, n%256) // tests may run twice on a machine
	cfg.Runtime.SkipFirewallCheck = true                                           // the firewall and the uplink may be those of the developer's machine
	cfg.Runtime.HostsDir, cfg.Runtime.LoggerPath = hosts, filepath.Join(shared.binaries, "picket-logger")
	cfg.Runtime.PodLogs, cfg.Runtime.ContainerLogs = filepath.Join(dir, "logs"), filepath.Join(dir, "links")
	cfg.Manifests, cfg.DataDir, cfg.RunDir = filepath.Join(dir, "manifests.d"), filepath.Join(dir, "data"), filepath.Join(dir, "run")
	cfg.FillIn("host-01", func(string) bool { return false })
	cfg.Version = "v0-test"
	cfg.Logger = slog.New(slog.NewTextHandler(h.log, &slog.HandlerOptions{Level: slog.LevelInfo}))
	h.cfg = cfg
	t.Cleanup(h.remove)
	return h
}

// start runs the agent in this process until stop; it returns when the API answers.
func (h *realHost) start() *agent.Agent {
	h.t.Helper()
	a, err := agent.New(h.cfg)
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- a.Run(ctx, func() { close(ready) }) }()
	select {
	case <-ready:
	case err := <-ended:
		h.t.Fatalf("the agent ended: %v", err)
	}
	h.stop = func() {
		h.stop = func() {}
		cancel()
		if err := <-ended; err != nil {
			h.t.Errorf("the agent ended with %v", err)
		}
	}
	return a
}

// remove takes everything of the host away: its DaemonSets, with an agent, so that no network or mount stays; then the agent.
func (h *realHost) remove() {
	if h.t.Failed() {
		h.t.Logf("the agent's log:\n%s", h.log.tail(60))
	}
	h.stop()
	a, err := agent.New(h.cfg)
	if err != nil {
		h.t.Errorf("cannot clean up with an agent: %v", err)
	} else {
		ctx, cancel := context.WithCancel(context.Background())
		ended, left := make(chan error, 1), make(chan error, 1)
		go func() { ended <- a.Run(ctx, func() {}) }()
		go func() { left <- a.Leave(ctx) }()
		h.eventually("the host is empty", func() bool {
			h.killContainers() // so that no grace period has to pass
			return len(left) > 0
		})
		if err := <-left; err != nil {
			h.t.Errorf("cannot remove the pods: %v", err)
		}
		cancel()
		<-ended
	}
	// The directory of the pods' mounts is a file system of its own, once per boot.
	if err := syscall.Unmount(filepath.Join(h.cfg.RunDir, "pods"), 0); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOENT) {
		h.t.Errorf("the pods' directory is not empty: %v", err)
	}
	h.removeBridge()
	if h.removed != nil {
		h.removed()
	}
	if left := runtimetest.Mounts(h.dir); len(left) > 0 {
		h.t.Errorf("mounts left behind: %v; the agent's log:\n%s", left, h.log.tail(40))
	}
	if err := os.RemoveAll(h.dir); err != nil {
		h.t.Error(err)
	}
}

// removeBridge removes the bridge of the pods' network, if there is one, and the rules that let its traffic through.
func (h *realHost) removeBridge() {
	h.t.Helper()
	bridge := h.runtimeConfig().BridgeName()
	if _, err := net.InterfaceByName(bridge); err != nil {
		return
	}
	if out, err := exec.Command("busybox", "ip", "link", "delete", bridge).CombinedOutput(); err != nil {
		h.t.Errorf("cannot remove the bridge: %v %s", err, out)
	}
	script := "iptables --wait -S | sed -n 's/^-A \\(.* " + bridge + " .*\\)/iptables --wait -D \\1/p' | sh -e"
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		h.t.Errorf("cannot remove the bridge's rules: %v %s", err, out)
	}
}

// kubectl is real kubectl, in this process, with the kubeconfig that the agent wrote.
func (h *realHost) kubectl() *apitest.Kubectl {
	return apitest.NewKubectl(h.t, h.kubeconfig())
}

func (h *realHost) kubeconfig() string { return filepath.Join(h.cfg.DataDir, "kubeconfig") }

func (h *realHost) clientset() *kubernetes.Clientset {
	h.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", h.kubeconfig())
	if err != nil {
		h.t.Fatal(err)
	}
	config.QPS = -1
	return kubernetes.NewForConfigOrDie(config)
}

// containerd is a client in the host's namespace, and a context for it.
func (h *realHost) containerd() (*client.Client, context.Context) {
	h.t.Helper()
	containerd := shared.containerd
	if h.ownContainerd != nil {
		containerd = h.ownContainerd
	}
	c, err := containerd.Client(h.cfg.Runtime.Namespace)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { c.Close() })
	return c, namespaces.WithNamespace(context.Background(), h.cfg.Runtime.Namespace)
}

// eventually waits for what containerd and processes bring about; it gives up after a minute, which no working machine needs.
func (h *realHost) eventually(what string, ok func() bool) {
	h.t.Helper()
	if !polltest.Until(time.Minute, ok) {
		h.t.Fatalf("did not come about: %s\n%s\n%s", what, h.log.tail(60), h.overSocket("/debug/pprof/goroutine?debug=2"))
	}
}

// overSocket returns the response to a GET request on the agent's socket, or the text of the error.
func (h *realHost) overSocket(path string) string {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.cfg.API.Socket)
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	answer, err := client.Get("http://picket" + path)
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body) // of an agent that ends, what there is
	return string(text)
}

// logBuffer keeps the end of an agent's log for tests that fail.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) tail(n int) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	lines := strings.Split(strings.TrimSpace(b.text.String()), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// killContainers sends SIGKILL to every container's process of this host, as a crash would.
func (h *realHost) killContainers() {
	h.t.Helper()
	for _, pid := range h.pids() {
		if p, err := os.FindProcess(pid); err == nil {
			_ = p.Kill()
		}
	}
}

// pids are the processes of the host's containers by container id.
func (h *realHost) pids() map[string]int {
	h.t.Helper()
	c, ctx := h.containerd()
	containers, err := c.Containers(ctx)
	if err != nil {
		h.t.Fatal(err)
	}
	pids := map[string]int{}
	for _, container := range containers {
		task, err := container.Task(ctx, nil)
		if err != nil {
			continue // none yet, or none any more
		}
		if s, err := task.Status(ctx); err == nil && s.Status == "running" {
			pids[container.ID()] = int(task.Pid())
		}
	}
	return pids
}

var realPorts atomic.Int32

// freeAddress has a port of this process' own. Those that the kernel gives out, from 32768 on, it gives to others too, or here again, before
// the agent listens and while it is away.
func freeAddress(t testing.TB) string {
	t.Helper()
	const ports = 200
	var err error
	for range ports {
		var l net.Listener
		l, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10_000+os.Getpid()%100*ports+int(realPorts.Add(1))%ports))
		if err == nil {
			defer l.Close()
			return l.Addr().String()
		}
	}
	t.Fatal(err)
	return ""
}

func (h *realHost) dataPath(name string) string { return filepath.Join(h.cfg.DataDir, name) }

// runtimeConfig has the settings that decide the name and the addresses of the pods' network.
func (h *realHost) runtimeConfig() runtime.Config {
	r := h.cfg.Runtime
	return runtime.Config{Namespace: r.Namespace, RunDir: h.cfg.RunDir, DataDir: h.cfg.DataDir, PodCIDR: r.PodCIDR, CNIConf: r.CNIConf}
}

// nodeCondition returns the message of a condition of the host's Node, or "".
func (h *realHost) nodeCondition(row condition.Row) string {
	var node corev1.Node
	if text := h.overSocket("/api/v1/nodes/host-01"); json.Unmarshal([]byte(text), &node) != nil {
		h.t.Fatalf("cannot get the Node: %s", text)
	}
	for _, c := range node.Status.Conditions {
		if c.Type == row.Type {
			return c.Message
		}
	}
	return ""
}
