package models

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// lateCrash is how long a daemon with the failure failsLate works.
const lateCrash = time.Minute

// modelHost is a host whose containers run a simulated daemon.
type modelHost struct {
	*agenttest.GitHost
	name             string
	canary, database bool

	started   sync.Map             // *modelProcess by container ID; the agent's goroutines add and read
	processes []*modelProcess      // those that ran at the last observation
	brokenAt  map[string]time.Time // when a late failure begins, by what the daemon sees

	disturbed bool // in this step, it was without a working pod for a reason other than the change
	away      bool // the first door cannot know its state
}

// modelProcess is the daemon in one container.
type modelProcess struct {
	config  runtime.ContainerConfig
	unready bool // never changes
	silent  bool // the same; see policyCheck
	view    containerView
	links   map[string]string // the target of each volume's link "..data" when the volume was read
	failure axisValue
	seen    bool
	exitAt  time.Time // zero if it keeps running
}

func (m *modelRun) addHost(door bool) {
	i := len(m.machines)
	h := &modelHost{name: agenttest.ModelHostName(i), canary: i == m.canary, database: i != (m.canary+1)%3, brokenAt: map[string]time.Time{}}
	h.disturbed, h.away = m.wanted != nil, m.wanted != nil
	h.GitHost = &agenttest.GitHost{FleetHost: m.Prepare(h.name, door)}
	m.T.Cleanup(func() { m.Must(pod.RemoveTree(h.Dir)) })
	h.Config.Manifests, h.Config.Node.Labels["canary"] = m.T.TempDir(), fmt.Sprint(h.canary)
	if h.Config.Prometheus.URL = m.prometheus; h.database {
		h.Config.Node.Labels["role"] = "db"
	}
	h.PeerHandler = func(a *agent.Agent) http.Handler {
		h.A = a
		a.PrepareManifests(slog.New(slog.DiscardHandler))
		return m.delayStatuses(h, a.PeerHandler())
	}
	h.Fake.UseTags(&m.Registry)
	h.Fake.SetSend(func(runtime.Event) { m.Wake() })
	h.Fake.SetOnStart(func(c runtime.ContainerConfig) {
		p := startProcess(c)
		p.silent = p.failure == failsAtOnce && m.policy.has(policyCheck) && c.Name != agenttest.TaskName
		h.started.Store(c.ID, p)
		if c.Name != "sidecar" {
			m.samples.Report(h.name, map[bool]string{false: "1", true: "0"}[p.silent])
		}
		m.Wake()
	})
	h.Fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
		if h.process(id).unready {
			return 1, nil
		}
		return 0, nil
	})
	m.Hosts, m.machines = append(m.Hosts, h.FleetHost), append(m.machines, h)
	m.startAgent(h)
}

// statusDelay is how much later than the objects the statuses arrive in a slow join.
const statusDelay = 2 * time.Second

// delayStatuses slows down the two ways in which a joining host gets statuses: pushes to that host, and its comparison of the second set.
func (m *modelRun) delayStatuses(h *modelHost, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if joining := m.joining.Load(); joining != nil {
			body, _ := io.ReadAll(r.Body) // after an error, next rejects the incomplete body
			r.Body = io.NopCloser(bytes.NewReader(body))
			route := path.Base(r.URL.Path)
			if route == "push" && h.name == *joining || route == "buckets" && bytes.HasPrefix(body, []byte{1}) {
				time.Sleep(statusDelay)
			}
		}
		next.ServeHTTP(w, r)
	})
}

func (m *modelRun) startAgent(h *modelHost) {
	h.Boot()
	if h == m.door() {
		m.Connect(modelBackend{h.Backend(), m})
	}
	m.scan(h)
}

// door returns the host that the user's clients use.
func (m *modelRun) door() *modelHost { return m.machines[0] }

func (h *modelHost) process(id string) *modelProcess {
	p, _ := h.started.Load(id)
	return p.(*modelProcess)
}

func startProcess(c runtime.ContainerConfig) *modelProcess {
	p := &modelProcess{config: c, links: map[string]string{}}
	p.view = containerView{
		name: c.Name, image: path.Base(c.Image), variables: entriesText(p.variables("APP_")),
		configVariables: entriesText(p.variables("CONF_")), secretVariables: entriesText(p.variables("SECRET_")),
	}
	p.readFiles()
	p.failure = failureIn(fmt.Sprint(p.view))
	p.unready = p.failure == failsProbe
	return p
}

func (p *modelProcess) variables(prefix string) map[string]string {
	found := map[string]string{}
	for _, entry := range p.config.Env {
		if entry, ok := strings.CutPrefix(entry, prefix); ok {
			name, value, _ := strings.Cut(entry, "=")
			found[name] = value
		}
	}
	return found
}

// readFiles updates the view. A file that cannot be read is empty, which no manifest expects.
func (p *modelProcess) readFiles() {
	for _, mount := range p.config.Mounts {
		switch mount.Destination {
		case "/conf":
			p.readVolume(mount.Source, &p.view.configFiles)
		case "/secret":
			p.readVolume(mount.Source, &p.view.secretFiles)
		case "/single":
			content, _ := os.ReadFile(mount.Source)
			p.view.subPath = string(content)
		}
	}
}

func (p *modelProcess) readVolume(dir string, text *string) {
	link, err := os.Readlink(dir + "/..data")
	if err == nil && link == p.links[dir] {
		return
	}
	files := map[string]string{}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "..") {
			content, _ := os.ReadFile(filepath.Join(dir, e.Name()))
			files[e.Name()] = string(content)
		}
	}
	p.links[dir], *text = link, entriesText(files)
}

func failureIn(text string) axisValue {
	for _, failure := range []axisValue{failsAtOnce, failsLate, failsProbe} {
		if strings.Contains(text, string(failure)) {
			return failure
		}
	}
	return failsNever
}

// observe updates the processes of a host.
func (m *modelRun) observe(h *modelHost) {
	h.processes = h.processes[:0]
	for _, c := range h.Running() {
		p := h.process(c.ID)
		h.processes = append(h.processes, p)
		before := p.view
		if p.readFiles(); p.seen && p.view == before {
			continue
		}
		m.Logf("%s: %s/%s sees %v", h.name, p.config.Pod.Name, c.Name, p.view)
		if m.rereads && p.failure == failsNever && failureIn(p.view.configFiles) != failsProbe {
			p.failure = failureIn(p.view.configFiles)
		}
		if p.seen = true; p.exitAt.IsZero() {
			p.exitAt = m.crashTime(h, p)
		}
	}
}

func (m *modelRun) crashTime(h *modelHost, p *modelProcess) time.Time {
	soon := time.Now().Add(10 * time.Millisecond)
	switch key := fmt.Sprint(p.view); p.failure {
	case failsAtOnce:
		if !p.silent {
			return soon
		}
	case failsLate:
		if h.brokenAt[key].IsZero() || m.recovers {
			h.brokenAt[key] = time.Now().Add(lateCrash)
		}
		return slices.MaxFunc([]time.Time{soon, h.brokenAt[key]}, time.Time.Compare)
	}
	return time.Time{}
}

// advance waits until a container starts or exits or the DaemonSet changes, but at most for limit. It then checks the invariants,
// while all agents are idle.
func (m *modelRun) advance(limit time.Duration) {
	for _, h := range m.machines {
		for _, p := range h.processes {
			if !p.exitAt.IsZero() {
				limit = min(limit, time.Until(p.exitAt))
			}
		}
	}
	select {
	case <-m.Woken:
	case <-time.After(min(limit, time.Second)):
	}
	synctest.Wait()
	for _, h := range m.machines {
		m.observe(h)
	}
	m.checkInvariants()
	m.crashNext()
}

// crashNext ends at most one process, because the agents may then remove others.
func (m *modelRun) crashNext() {
	for _, h := range m.machines {
		for _, p := range h.processes {
			if !p.exitAt.IsZero() && !p.exitAt.After(time.Now()) {
				m.noteCrash(h, p)
				h.Fake.Exit(p.config.ID, 1)
				return
			}
		}
	}
}

func (m *modelRun) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		m.advance(time.Until(end))
	}
}

func (m *modelRun) await(what string, ok func() bool) {
	m.T.Helper()
	end := time.Now().Add(10 * time.Minute)
	for m.advance(0); !ok(); m.advance(time.Second) {
		if time.Now().After(end) {
			m.failf("%s: not within 10 minutes", what)
		}
	}
}

// during keeps the daemons and the checks running during a call that takes time.
func (m *modelRun) during(what string, call func() error) {
	result := make(chan error, 1)
	go func() {
		result <- call()
		m.Wake()
	}()
	m.await(what, func() bool { return len(result) > 0 })
	m.Must(<-result)
}

// disturb causes the event of a step, and returns when all hosts are connected again.
func (m *modelRun) disturb(step modelStep) {
	h := m.machines[step.victim]
	m.Logf("%s (%s)", step.meanwhile, h.name)
	for _, other := range m.machines {
		other.away = step.meanwhile != amidNewHost && (other == h || h == m.door() && step.meanwhile != amidRestart)
	}
	switch step.meanwhile {
	case amidRestart:
		m.await("a container runs", func() bool { synctest.Wait(); return len(h.Running()) > 0 })
		h.disturbed = true
		h.Fake.Exit(h.Running()[0].ID, 137)
	case amidReboot:
		h.disturbed = true
		h.Kill()
		h.Fake.Reboot()
		m.pass(step.outage)
		m.startAgent(h)
	case amidAgentRestart:
		h.Kill()
		m.pass(time.Second)
		m.startAgent(h)
	case amidNewHost:
		if m.slowJoin {
			m.joining.Store(new(agenttest.ModelHostName(len(m.machines))))
			defer m.joining.Store(nil)
		}
		m.addHost(m.twoDoors && m.owner != viaFile) // a new door would lack the file
	case amidPartition:
		defer m.Net.Heal() // after a failure too, or connections never close
		m.isolate(h)
		m.pass(step.outage)
		m.Net.Heal()
	}
	m.pass(time.Second)
	m.await("the hosts are connected", func() bool { return m.AllReady() && m.StatusesArrived() })
	m.pass(time.Second)
	for _, h := range m.machines {
		h.away = false
	}
	m.record(step.meanwhile)
}

func (m *modelRun) isolate(h *modelHost) {
	m.Net.Partition([]string{h.name}, slices.DeleteFunc(agenttest.NamesOf(m.Hosts), func(name string) bool { return name == h.name }))
}
