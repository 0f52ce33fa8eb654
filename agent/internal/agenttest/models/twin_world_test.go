package models

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// twinFleet is one fleet of a story, with its world. Only the test's goroutine uses it.
type twinFleet struct {
	*agenttest.ModelFleet
	twinStory
	machines []*twinHost

	password   int // that the backend accepts
	outageEnds time.Time

	file      twinVersion
	written   time.Time
	revision  string // the current one, when it was last observed
	revisions int    // how often it has changed since the user's last write
	result    twinResult
}

type twinHost struct {
	*agenttest.GitHost
	name string

	started      sync.Map     // *twinProcess by container ID
	process      *twinProcess // nil if none runs
	workingSince time.Time    // zero while the daemon does not work

	oldestImage int // that works here, after a migration or a sickness
	migrated    bool
	blipEnds    time.Time
}

type twinProcess struct {
	id, podUID        string
	version           twinVersion
	began             time.Time
	hasSecret         bool
	connected         bool
	observed, healthy atomic.Bool
}

func (m *twinFleet) addHost(i int) {
	h := &twinHost{name: agenttest.ModelHostName(i)}
	h.GitHost = &agenttest.GitHost{FleetHost: m.Prepare(h.name, i == 0 || i == 1 && m.twoDoors)}
	h.Config.Manifests = m.T.TempDir()
	h.PeerHandler = func(a *agent.Agent) http.Handler {
		h.A = a
		a.PrepareManifests(slog.New(slog.DiscardHandler))
		return a.PeerHandler()
	}
	m.T.Cleanup(func() { m.Must(pod.RemoveTree(h.Dir)) })
	h.Config.Cluster.Profile, h.Config.Node.Labels["login"] = "wan", fmt.Sprint(i > 0)
	h.Fake.UseTags(&m.Registry)
	h.Fake.SetSend(func(runtime.Event) { m.Wake() })
	h.Fake.SetOnStart(func(c runtime.ContainerConfig) {
		env := (&modelProcess{config: c}).variables("APP_")
		p := &twinProcess{id: c.ID, podUID: string(c.Pod.UID), began: time.Now(), hasSecret: env["PASSWORD"] != "", version: twinVersion{flaw: axisValue(env["FLAW"])}}
		_, tag, _ := strings.Cut(c.Image, "web:")
		tag, _, _ = strings.Cut(tag, "@")
		p.version.image, _ = strconv.Atoi(tag)
		p.version.password, _ = strconv.Atoi(env["PASSWORD"])
		h.started.Store(c.ID, p)
		m.Wake()
	})
	h.Fake.SetExec(func(id string, probe runtime.ExecConfig) (int, error) {
		p := h.processOf(id)
		if !p.observed.Load() {
			time.Sleep(time.Millisecond)
		}
		if map[string]bool{"ready": p.healthy.Load(), "live": p.version.flaw != flawHangs}[probe.Command[0]] {
			return 0, nil
		}
		return 1, nil
	})
	m.Hosts, m.machines = append(m.Hosts, h.FleetHost), append(m.machines, h)
	m.startAgent(h)
}

func (h *twinHost) processOf(id string) *twinProcess {
	p, _ := h.started.Load(id)
	return p.(*twinProcess)
}

// runs reports whether the host's daemon has a version, as far as it uses it.
func (h *twinHost) runs(v twinVersion) bool {
	p := h.process
	return p != nil && p.version.image == v.image && (!p.hasSecret || p.version.password == v.password)
}

func (m *twinFleet) startAgent(h *twinHost) {
	h.Boot()
	if h == m.machines[0] {
		m.Connect(h.Backend())
	}
}

// passUntil lets the daemons act for at most limit, and reports whether done has become true. done may be nil.
func (m *twinFleet) passUntil(limit time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); done == nil || !done(); {
		pause := min(time.Until(end), 2*time.Second)
		if pause <= 0 {
			return false
		}
		if m.count(func(h *twinHost) bool { return h.process != nil && time.Since(h.process.began) < instant }) > 0 {
			pause = instant
		}
		select {
		case <-m.Woken:
		case <-time.After(pause):
		}
		synctest.Wait()
		for _, h := range m.machines {
			m.observe(h)
		}
		for _, h := range m.machines {
			m.act(h)
		}
		m.checkCalm()
	}
	return true
}

func (m *twinFleet) count(match func(*twinHost) bool) int {
	return len(m.machines) - len(slices.DeleteFunc(slices.Clone(m.machines), match))
}

func (m *twinFleet) observe(h *twinHost) {
	was := h.process
	if h.process = nil; len(h.Running()) > 0 {
		h.process = h.processOf(h.Running()[0].ID)
	}
	if p := h.process; p != nil && p != was {
		m.Logf("%s starts %v", h.name, p.version)
		m.noteStart(h)
		if p.version.flaw == flawMigrates {
			h.oldestImage, h.migrated = p.version.image, true
		}
	}
}

// faultOf returns how a daemon fails now; "" if it works.
func (m *twinFleet) faultOf(h *twinHost) axisValue {
	p, now := h.process, time.Now()
	mayLogIn := !p.hasSecret || p.version.password == m.password || p.connected && m.connected
	p.connected = mayLogIn && !now.Before(m.outageEnds)
	isEverywhere := len(m.result.reached[p.version.image]) == len(m.machines)
	switch flaw, isTooOld := p.version.flaw, p.version.image < h.oldestImage; {
	case flaw == flawCrashes, flaw == flawMigrates, isTooOld && h.migrated:
		return doesExit
	case flaw == flawLate && isEverywhere && now.Sub(m.written) > 270*time.Second:
		return doesExit
	case !p.connected, isTooOld:
		return m.symptom
	case now.Before(h.blipEnds), m.count(func(o *twinHost) bool { return o.process != nil && o.process.version.flaw == flawPoisons }) > 0:
		return doesUnready
	}
	return ""
}

func (m *twinFleet) act(h *twinHost) {
	p := h.process
	if p == nil {
		return
	}
	fault, age := m.faultOf(h), time.Since(p.began)
	p.healthy.Store(fault == "")
	p.observed.Store(true)
	if fault != "" {
		h.workingSince = time.Time{}
	} else if h.workingSince.IsZero() {
		h.workingSince = time.Now()
		m.noteRelief(h)
	}
	switch {
	case fault == doesExit && age >= instant:
		m.exit(h, 1)
	case p.version.flaw == flawLeaks && age >= leakTime:
		h.Fake.Emit(runtime.Event{Kind: runtime.EventOOM, ContainerID: p.id, PodUID: p.podUID})
		m.exit(h, 137)
	case m.cycle > 0 && age >= m.cycle:
		m.exit(h, 0)
	}
}

func (m *twinFleet) exit(h *twinHost, code int32) {
	if h.process != nil {
		h.Fake.Exit(h.process.id, code)
		h.process = nil
	}
}

func (m *twinFleet) cause(e twinEvent) {
	m.Logf("event %v", e)
	switch h := m.machines[e.host]; e.kind {
	case userWrites:
		m.write(e.version)
	case backendRotates:
		m.password++
	case backendFails:
		m.outageEnds = time.Now().Add(e.length)
	case hostSickens:
		h.oldestImage = m.file.image + 1
	case hostBlips:
		h.blipEnds = time.Now().Add(e.length)
	case allCrash:
		for _, h := range m.machines {
			m.exit(h, 2)
		}
	case agentRestarts:
		h.Kill()
		m.startAgent(h)
		m.passUntil(time.Minute, m.AllReady)
	}
	m.Wake()
}
