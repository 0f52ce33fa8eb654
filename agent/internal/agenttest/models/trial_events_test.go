package models

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/workload/promql/promqltest"
	"github.com/picketd/picket/agent/pod"
)

const scrapeInterval = 15 * time.Second

// trialSamples is the database of Prometheus. The test's goroutine writes it, and only that goroutine may read it without the lock.
type trialSamples struct {
	mu     sync.Mutex
	byHost map[string][]trialScrape
	faults map[axisValue]int // how many events of each kind are in effect
}

// trialScrape is what Prometheus has about a host after one scrape.
type trialScrape struct {
	at      time.Time
	last    promqltest.Sample // zero if the series is absent
	from    *tenure           // nil if this scrape has added no sample
	answers bool              // Prometheus gave whole answers at some time since the previous scrape
}

func (s trialScrape) isBad() bool { return s.from != nil && s.last.Value == 0 }

func (m *trialRun) servePrometheus() (url string) {
	db := &m.samples
	db.byHost, db.faults = map[string][]trialScrape{}, map[axisValue]int{}
	machine := m.Net.Host("prometheus")
	listener, err := machine.Listen(9090)
	m.Must(err)
	server := &http.Server{Handler: &promqltest.Server{Last: db.last, Fault: func(node string) promqltest.Fault {
		db.mu.Lock()
		defer db.mu.Unlock()
		if db.faults[amidNoAnswer] > 0 {
			return promqltest.Fault{Status: http.StatusServiceUnavailable}
		}
		return promqltest.Fault{Partial: db.faults[amidPartialAnswer] > 0 && node != "", Hint: m.hints}
	}}}
	go func() { _ = server.Serve(listener) }()
	m.T.Cleanup(func() { _ = server.Close() })
	return fmt.Sprintf("http://%s:9090", machine.Addr())
}

func (db *trialSamples) last(host string, at time.Time) (promqltest.Sample, bool) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, s := range slices.Backward(db.byHost[host]) {
		if !s.at.After(at) {
			return s.last, !s.last.At.IsZero()
		}
	}
	return promqltest.Sample{}, false
}

func (db *trialSamples) addFault(kind axisValue, n int) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.faults[kind] += n
}

func (db *trialSamples) answers() bool {
	return db.faults[amidNoAnswer]+db.faults[amidPartialAnswer] == 0
}

// scrape adds the samples that are due.
func (m *trialRun) scrape() {
	db, now := &m.samples, time.Now()
	if db.answers() {
		m.lastAnswer = now
	}
	if now.Before(m.nextScrape) {
		return
	}
	m.nextScrape = now.Add(scrapeInterval)
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, h := range m.machines {
		s, earlier := trialScrape{at: now, answers: now.Sub(m.lastAnswer) <= scrapeInterval}, db.byHost[h.name]
		active, _ := h.episodes()
		switch {
		case active[doesNoSamples].count > 0:
			m.noteSilence(h)
		case active[doesOldSamples].count > 0 || h.process == nil:
			if h.process != nil {
				m.noteSilence(h)
			}
			if len(earlier) > 0 {
				s.last = earlier[len(earlier)-1].last
			}
		case active[doesBadSamples].count > 0:
			m.Logf("%s has a bad sample", h.name)
			s.last, s.from = promqltest.Sample{At: now}, h.tenure
			h.tenure.addCause(trialCause{reason: "CheckFailed"})
		default:
			s.last, s.from = promqltest.Sample{At: now, Value: 1}, h.tenure
		}
		db.byHost[h.name] = append(earlier, s)
	}
}

// noteSilence records that a daemon has no samples, which can fail a protected revision.
func (m *trialRun) noteSilence(h *trialHost) {
	if m.protected {
		h.tenure.addCause(trialCause{reason: "CheckFailed"})
	}
}

func (m *trialRun) addHost(prometheus string) {
	i := len(m.machines)
	h := &trialHost{name: agenttest.ModelHostName(i), index: i, wave: m.waveOf[i]}
	h.FleetHost = m.Prepare(h.name, i == 0 || i == 1 && m.twoDoors)
	m.T.Cleanup(func() { m.Must(pod.RemoveTree(h.Dir)) })
	h.Config.Node.Labels["wave"], h.Config.Prometheus.URL = fmt.Sprint(h.wave), prometheus
	h.Config.Cluster.Profile = "wan"
	m.installDaemon(h)
	m.Hosts, m.machines = append(m.Hosts, h.FleetHost), append(m.machines, h)
	m.startAgent(h)
}

func (m *trialRun) startAgent(h *trialHost) {
	h.Boot()
	if h.index == 0 {
		m.Connect(h.Backend())
	}
}

// appointment is something that the test will do.
type appointment struct {
	at   time.Time
	run  func()
	ends bool // it ends an event, so it is never cancelled
}

func (m *trialRun) runAgenda() {
	for {
		i := slices.IndexFunc(m.agenda, func(a appointment) bool { return !a.at.After(time.Now()) })
		if i < 0 {
			return
		}
		run := m.agenda[i].run
		m.agenda = slices.Delete(m.agenda, i, i+1)
		run()
	}
}

// calmDown cancels the events that have not begun, and waits for the end of the others.
func (m *trialRun) calmDown() {
	m.agenda = slices.DeleteFunc(m.agenda, func(a appointment) bool { return !a.ends })
	m.await(10*time.Minute, "the events end", func() bool { return len(m.agenda) == 0 && m.AllReady() && m.StatusesArrived() })
}

// beginEvent causes an event if that is possible now, and schedules its end.
func (m *trialRun) beginEvent(tr *revisionTrial, e trialEvent) {
	var end func()
	switch e.kind {
	case amidAgentRestart, amidReboot:
		end = m.stopHost(m.machines[e.host], e.kind == amidReboot)
	case amidClosedWindow:
		e.length = m.closeWindow(e.length)
		end = func() {}
	case amidNoAnswer, amidPartialAnswer:
		m.samples.addFault(e.kind, 1)
		end = func() { m.samples.addFault(e.kind, -1) }
	case amidOutage:
		end = m.beginOutage(tr, e)
	}
	if end != nil {
		m.Logf("event %v", e)
		tr.noisy = true
		m.agenda = append(m.agenda, appointment{at: time.Now().Add(e.length), run: end, ends: true})
	}
}

func (m *trialRun) stopHost(h *trialHost, reboots bool) (start func()) {
	if len(m.Up()) < len(m.Hosts) {
		return nil
	}
	h.Kill()
	if reboots {
		h.Fake.Reboot()
		h.tenure.workingSince = time.Time{} // this is no disruption
		m.observe(h)
	}
	return func() { m.startAgent(h) }
}

// beginOutage needs the old pods of all later waves as witnesses: without them, nobody can tell an outage from a bad revision.
func (m *trialRun) beginOutage(tr *revisionTrial, e trialEvent) (end func()) {
	for h, t := range tr.tenures {
		soak := m.soakOf(h)
		if h.wave > 0 || tr.promoted[0] || soak != hold && time.Since(t.began) > soak-2*scrapeInterval {
			return nil
		}
	}
	for _, h := range m.machines {
		m.addFault(h, episode{does: e.does, length: e.length, count: 1, code: 111}, nil)
	}
	tr.outageEnds = time.Now().Add(e.length)
	return func() {}
}

func (m *trialRun) addFault(h *trialHost, e episode, only *tenure) {
	h.faults = append(h.faults, hostFault{e, time.Now(), only})
	m.Wake()
}

// breakHost gives one host a fault before a change is written. The running revision first has to be beyond suspicion.
func (m *trialRun) breakHost(e trialEvent) {
	if e.kind == "" || !m.allRun(m.good) {
		return
	}
	if m.good != m.trials[0] && (e.kind == beforeUnstable || m.good.hadNoise()) {
		m.pass(rarely)
	}
	h := m.machines[e.host]
	m.Logf("%s: %s", h.name, e.kind)
	switch e.kind {
	case beforeUnready:
		m.addFault(h, episode{does: doesUnready, length: e.length, count: 1}, h.tenure)
	case beforeBroken:
		m.addFault(h, episode{does: doesUnready, length: e.length + m.span(), count: 1}, nil)
	case beforeUnstable:
		m.addFault(h, episode{does: doesExit, length: instant, every: steady, count: 2, code: 112}, h.tenure)
	}
	m.pass(steady + 3*time.Second)
}
