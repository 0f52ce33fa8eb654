package models

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/runtime"
)

// trialHost is a host whose only container follows a timeline.
type trialHost struct {
	*agenttest.FleetHost
	name        string
	index, wave int

	started sync.Map      // *trialProcess by container ID; the agent's goroutines add and read
	process *trialProcess // at the last observation; nil if none ran
	tenure  *tenure       // of the last process
	faults  []hostFault
}

// hostFault is an episode whose cause is not the revision.
type hostFault struct {
	episode
	began time.Time
	only  *tenure // nil if it hits every pod
}

// trialProcess is the daemon in one container.
type trialProcess struct {
	*modelProcess
	began    time.Time
	observed atomic.Bool
	healthy  atomic.Bool // what a readiness probe would get
	ready    atomic.Bool // what the last probe has got
}

// version returns the image and the configuration that the process has read last.
func (p *trialProcess) version() trialVersion {
	image, _, _ := strings.Cut(p.view.image, "@")
	return trialVersion{image: image, config: strings.TrimPrefix(p.view.configFiles, "value=")}
}

// tenure is the record of one trial on one host. It outlasts containers, pods, agents and reboots.
type tenure struct {
	trial    *revisionTrial
	began    time.Time
	timeline timeline

	workingSince time.Time // it has run and been ready since then; zero if it does not work
	cleanSince   time.Time // the same, but a reboot does not interrupt it
	soakedAt     time.Time // when it had worked for a whole soak time
	stoppedAt    time.Time // when it last stopped working
	disruptions  int       // before soakedAt; only those that the agent cannot have missed
	causes       []trialCause
}

// trialCause is a failure, in the terms of `picket why`.
type trialCause struct {
	reason string
	code   int32
}

// steady is how long a daemon has to work before the next failure is certainly another disruption.
const steady = 12 * time.Second

func (m *trialRun) installDaemon(h *trialHost) {
	h.Fake.UseTags(&m.Registry)
	h.Fake.SetSend(func(runtime.Event) { m.Wake() })
	h.Fake.SetOnStart(func(c runtime.ContainerConfig) {
		p := &trialProcess{modelProcess: startProcess(c), began: time.Now()}
		p.ready.Store(!m.probe)
		h.started.Store(c.ID, p)
		m.Wake()
	})
	h.Fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
		p := h.processOf(id)
		if !p.observed.Load() {
			time.Sleep(time.Millisecond)
		}
		healthy := p.healthy.Load()
		if p.ready.Swap(healthy) != healthy {
			m.Wake()
		}
		if healthy {
			return 0, nil
		}
		return 1, nil
	})
}

func (h *trialHost) processOf(id string) *trialProcess {
	p, _ := h.started.Load(id)
	return p.(*trialProcess)
}

// episodes returns the active episodes of the host's daemon, and the time until they may change.
func (h *trialHost) episodes() (active map[axisValue]episode, lasts time.Duration) {
	active, lasts = map[axisValue]episode{}, forever
	add := func(e episode, began time.Time) {
		is, until := e.stateAt(time.Since(began))
		if is {
			active[e.does] = e
		}
		lasts = min(lasts, until)
	}
	for _, f := range h.faults {
		if f.only == nil || f.only == h.tenure {
			add(f.episode, f.began)
		}
	}
	if h.tenure != nil && !h.tenure.trial.healed {
		for _, e := range h.tenure.timeline {
			add(e, h.tenure.began)
		}
	}
	return active, lasts
}

// advance waits until a daemon or the DaemonSet changes, but at most for limit. While all agents are idle, it then records what has
// happened, and lets the daemons act.
func (m *trialRun) advance(limit time.Duration) {
	limit = min(limit, time.Until(m.nextScrape))
	for _, h := range m.machines {
		limit = min(limit, h.nextAction())
	}
	for _, a := range m.agenda {
		limit = min(limit, time.Until(a.at))
	}
	select {
	case <-m.Woken:
	case <-time.After(limit):
	}
	synctest.Wait()
	for _, h := range m.machines {
		m.observe(h)
	}
	m.scrape()
	for _, h := range m.machines {
		m.act(h)
	}
	m.runAgenda()
}

func (h *trialHost) nextAction() time.Duration {
	active, lasts := h.episodes()
	if _, exits := active[doesExit]; exits && h.process != nil {
		return min(lasts, instant-time.Since(h.process.began))
	}
	return lasts
}

// observe updates the record of a host.
func (m *trialRun) observe(h *trialHost) {
	var p *trialProcess
	if running := h.Running(); len(running) > 0 {
		p = h.processOf(running[0].ID)
	}
	if p != h.process {
		m.noteWorking(h, false)
		if h.process != nil {
			h.Fake.SetLayer(h.process.config.ID, 0)
		}
		h.process = p
		if p != nil {
			m.noteStart(h)
		}
	}
	m.noteWorking(h, p != nil && p.ready.Load())
}

func (m *trialRun) noteStart(h *trialHost) {
	version := h.process.version()
	m.Logf("%s starts %v in %s", h.name, version, h.process.config.Pod.Name)
	tr := m.trialOf(h, version)
	if h.tenure != nil && h.tenure.trial == tr {
		return
	}
	m.checkNotOutdated(tr, h)
	m.checkProven(tr, h)
	h.tenure = &tenure{trial: tr, began: h.process.began}
	if tr.timelines != nil {
		h.tenure.timeline = tr.timelines[h.index]
	}
	tr.tenures[h] = h.tenure
}

// noteWorking records whether the daemon runs and is ready.
func (m *trialRun) noteWorking(h *trialHost, works bool) {
	t, now := h.tenure, time.Now()
	if t == nil {
		return
	}
	soak := m.soakOf(h)
	if !t.workingSince.IsZero() && t.soakedAt.IsZero() && soak != hold && now.Sub(t.cleanSince) >= soak-time.Second { // timestamps have whole seconds
		t.soakedAt = t.cleanSince.Add(soak - time.Second)
	}
	switch {
	case works == !t.workingSince.IsZero():
	case works:
		m.Logf("%s works", h.name)
		t.workingSince, t.cleanSince = now, cmp.Or(t.cleanSince, now)
	default:
		m.Logf("%s does not work", h.name)
		if t.soakedAt.IsZero() && now.Sub(t.workingSince) >= steady && h.End != nil {
			t.disruptions++
		}
		t.workingSince, t.cleanSince, t.stoppedAt = time.Time{}, time.Time{}, now
	}
}

// act lets a daemon do what its active episodes say.
func (m *trialRun) act(h *trialHost) {
	p := h.process
	if p == nil {
		return
	}
	active, _ := h.episodes()
	_, unready := active[doesUnready]
	p.healthy.Store(!unready)
	p.observed.Store(true)
	if unready {
		h.tenure.addCause(trialCause{reason: "NotReady"})
	}
	if e, overflows := active[doesOverflow]; overflows && (e.length > instant || time.Since(p.began) >= instant) { // not the successor too
		h.tenure.addCause(trialCause{reason: "Evicted"})
		h.Fake.SetLayer(p.config.ID, 1<<30)
	}
	e, exits := active[doesExit]
	if exits && time.Since(p.began) >= instant {
		m.Logf("%s exits with code %d", h.name, e.code)
		h.tenure.addCause(trialCause{reason: "Exited", code: e.code})
		h.Fake.Exit(p.config.ID, e.code)
		synctest.Wait()
		m.observe(h)
	}
}

func (t *tenure) addCause(c trialCause) {
	if !slices.Contains(t.causes, c) {
		t.causes = append(t.causes, c)
	}
}

func (m *trialRun) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		m.advance(time.Until(end))
	}
}

func (m *trialRun) await(limit time.Duration, what string, ok func() bool) {
	m.T.Helper()
	end := time.Now().Add(limit)
	for pause := time.Duration(0); ; pause = min(2*pause+instant, scrapeInterval) {
		m.advance(pause)
		if ok() {
			return
		}
		if time.Now().After(end) {
			failf(m.ModelFleet, "%s: not within %s", what, limit)
		}
	}
}

func (c trialCause) String() string { return fmt.Sprint(c.reason, " ", c.code) }
