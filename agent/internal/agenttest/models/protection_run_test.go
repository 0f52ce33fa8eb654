package models

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/runtime"
)

// protectionRun executes a sequence. Its oracle reads the containers and what clients show.
type protectionRun struct {
	*agenttest.ModelFleet
	protectionSequence
	machines []*protectedHost
	good     []protectedVersion // those that have completed, in that order
	goodName string             // the ControllerRevision of the last one
	written  []protectedPod     // the last good version, and those that the user has written since
	flaws    map[protectedPod]axisValue
	attempt  *protectedAttempt // nil while any pod may change
	serial   int
	cutLink  *protectedHost
	isolated []string

	situation   situation
	secretLabel int               // the value of the Secret's label; 0 if it has none
	hostOff     *protectedHost    // the host that is off during this step
	returning   *protectedHost    // the host that was off, until it has caught up
	frozen      map[string]string // by host: the container that must stay although no update runs; nil while pods may change

	expected   expectation
	outcomes   map[changeID]history.Outcome // what the history has shown at rest; Complete is never overwritten
	misreports misreports
}

type protectedHost struct {
	*agenttest.FleetHost
	name, group string
	started     sync.Map // *modelProcess by container ID

	id    string // of the running container; "" if there is none
	sees  protectedPod
	since time.Time

	tainted   bool      // or stopped, if the sequence usesStops
	stoppedAt time.Time // zero unless the daemon is stopped
	pod       string    // the UID of the pod whose container ran last; a power failure restarts the same pod
	// excused is the pod at the last change of the host's taint or group. It may stay, although it is not of the last good version.
	excused string
}

// protectedAttempt is an update whose canaries have not passed.
type protectedAttempt struct {
	version  protectedVersion
	began    time.Time
	canaries map[string]bool
	ids      map[string]string // by host: the container that must stay; none for a host that has rebooted or joined
}

func newProtectedAttempt(v protectedVersion) *protectedAttempt {
	return &protectedAttempt{version: v, began: time.Now(), canaries: map[string]bool{}, ids: map[string]string{}}
}

func runProtection(t *testing.T, q protectionSequence) {
	found := misreports{}
	defer found.fail(t)

	var saved protectedBackup
	agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) {
		m := newProtectionRun(f, q, found)
		m.runChanges()
		if q.newFleet != nil {
			saved = m.backUp()
		}
	})

	if q.newFleet != nil {
		agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) {
			newProtectionRun(f, q, found).restore(saved)
		})
	}
}

func newProtectionRun(f *agenttest.Fleet, q protectionSequence, found misreports) *protectionRun {
	return &protectionRun{
		ModelFleet:         agenttest.NewModelFleet(f),
		protectionSequence: q,
		flaws:              map[protectedPod]axisValue{},
		situation:          situationOrdinary,
		outcomes:           map[changeID]history.Outcome{},
		misreports:         found,
	}
}

// failf ends the sequence with a message that begins with the situation.
func (m *protectionRun) failf(format string, args ...any) {
	m.T.Helper()
	failf(m.ModelFleet, "%s: %s", m.situation, fmt.Sprintf(format, args...))
}

func (m *protectionRun) runChanges() {
	defer m.reconnect()
	for _, group := range m.protectionSequence.groups {
		m.addHost(group)
	}
	m.await(time.Minute, "the hosts are connected", m.AllReady)
	m.Hosts[0].Apply(agenttest.DefaultsOf(fmt.Sprintf(`%s, wave-soak: %s, progress-deadline: "%.0f"`, agenttest.ProtectOn, protectedSoak, protectedDeadline.Seconds())))
	if m.hasHostOff {
		m.addHostThatIsOff()
	}
	m.install()
	for _, c := range m.changes {
		m.step(c)
	}
}

// reconnect lets the connections end that a partition has left open.
func (m *protectionRun) reconnect() {
	if len(m.isolated) > 0 {
		m.Net.Heal()
		time.Sleep(time.Minute)
	}
}

func (m *protectionRun) addHost(group string) {
	i := len(m.machines)
	h := &protectedHost{name: agenttest.ModelHostName(i), group: group}
	h.FleetHost = m.Prepare(h.name, i == 0 || i == 1 && m.twoDoors)
	m.T.Cleanup(func() { m.Must(pod.RemoveTree(h.Dir)) })
	h.Config.Node.Labels["group"], h.Config.Cluster.Profile = group, "wan"
	h.Fake.SetOnStart(func(c runtime.ContainerConfig) { h.started.Store(c.ID, startProcess(c)) })
	m.Hosts, m.machines = append(m.Hosts, h.FleetHost), append(m.machines, h)
	m.startAgent(h)
}

// addHostThatIsOff adds a host that the oracle ignores.
func (m *protectionRun) addHostThatIsOff() {
	h := m.Prepare(agenttest.ModelHostName(20), false)
	h.Config.Node.Labels["group"], h.Config.Cluster.Profile = "a", "wan"
	h.Boot()
	m.pass(time.Minute)
	h.PowerCut()
	m.pass(3 * time.Minute)
}

// hasSucceeded reports whether apply --wait ends without an error, and status has no problem that the sequence has not caused.
func (m *protectionRun) hasSucceeded() bool {
	if m.hasHostOff || m.hostOff != nil {
		return m.applyWait() == waitSucceeds
	}
	return m.Hosts[0].RolledOut() && m.Hosts[0].FleetStatus().OK
}

func (m *protectionRun) startAgent(h *protectedHost) {
	h.Boot()
	if h == m.machines[0] {
		m.Connect(h.Backend())
	}
}

// tick lets a second pass. Then the daemons act, and the invariant is checked.
func (m *protectionRun) tick() {
	time.Sleep(time.Second)
	synctest.Wait()
	var isolated []string
	for _, h := range m.machines {
		m.observe(h)
		if h == m.cutLink || h.id != "" && m.flaws[h.sees] == flawBlackHole {
			isolated = append(isolated, h.name)
		}
	}
	m.checkProtected()
	m.checkStopped()
	m.checkFrozen()
	m.checkAnnouncements()
	if !slices.Equal(isolated, m.isolated) {
		m.Logf("isolated: %v", isolated)
		m.isolated = isolated
		m.Net.Heal()
		for _, name := range isolated {
			m.Isolate(name)
		}
	}
	for _, h := range m.machines {
		if h.id != "" && m.flaws[h.sees] == flawCrash {
			h.Fake.Exit(h.id, 78)
		}
	}
}

func (m *protectionRun) observe(h *protectedHost) {
	id, sees := "", protectedPod{}
	if running := h.Running(); len(running) > 0 {
		found, _ := h.started.Load(running[0].ID)
		p := found.(*modelProcess)
		p.readFiles()
		id = running[0].ID
		sees = protectedPod{p.view.image, strings.TrimPrefix(p.view.configFiles, "value="), strings.TrimPrefix(p.view.secretFiles, "value=")}
		m.checkForward(h, string(p.config.Pod.UID), sees)
	}
	if id != h.id || sees != h.sees {
		m.Logf("%s runs %v", h.name, sees)
		h.id, h.sees, h.since = id, sees, time.Now()
	}
}

// checkForward checks that no new pod has a version that is older than the last good version, unless the user has written it again.
func (m *protectionRun) checkForward(h *protectedHost, uid string, sees protectedPod) {
	hasCompleted := slices.ContainsFunc(m.good, func(v protectedVersion) bool { return v.protectedPod == sees })
	isOutdated := hasCompleted && !slices.Contains(m.written, sees)
	isCatchingUp := h == m.returning // a host starts its pods before it reaches the fleet
	if uid != h.pod && isOutdated && !isCatchingUp {
		m.failf("Forward: %s has started %v, which is older than the last good version", h.name, sees)
	}
	h.pod = uid
}

// checkProtected is the main invariant. A host that has rebooted or joined may start a container, but only of the last good version.
func (m *protectionRun) checkProtected() {
	a := m.attempt
	if a == nil {
		return
	}
	m.noteCanaries()
	passed := len(a.canaries) > 0 && time.Since(a.began) >= protectedSoak
	for _, h := range m.machines {
		passed = passed && (!a.canaries[h.name] || h.sees == a.version.protectedPod && time.Since(h.since) >= protectedSoak-2*time.Second)
	}
	if passed && m.flaws[a.version.protectedPod] == "" && !m.removesMost(a.version) {
		m.Logf("the canaries %v have passed", a.canaries)
		m.attempt = nil
		return
	}
	if len(a.canaries) > 2 {
		m.failf("Protected: the canaries are %v", a.canaries)
	}
	for _, h := range m.machines {
		id, mustStay := a.ids[h.name]
		isGood := len(m.good) > 0 && h.sees == m.lastGood().protectedPod && m.lastGood().places(h.group)
		isAllowed := isGood || h.id == "" || h.pod == h.excused
		if !a.canaries[h.name] && ((mustStay && id != h.id) || !isAllowed) {
			m.failf("Protected: the pod of %s has changed before the canaries %v have passed", h.name, a.canaries)
		}
	}
}

// noteCanaries asks the door for the canaries. An update may begin some seconds after its write, and until then the door reports those
// of the previous update.
func (m *protectionRun) noteCanaries() {
	a := m.attempt
	hasBegun := slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return a.canaries[h.name] && h.id != a.ids[h.name] })
	mayBeOutdated := !hasBegun && time.Since(a.began) < settleTime
	isKnown := len(a.canaries) > 0 && !mayBeOutdated
	if isKnown || m.Hosts[0].End == nil {
		return
	}

	clear(a.canaries)
	for _, name := range m.firstWave() {
		a.canaries[name] = true
	}
}

// firstWave returns the hosts of the first wave that can run a new pod.
func (m *protectionRun) firstWave() (names []string) {
	for _, h := range m.Hosts[0].Why().Hosts {
		isOff := m.hostOff != nil && m.hostOff.name == h.Host
		if h.Wave == 1 && !m.isTainted(h.Host) && !isOff {
			names = append(names, h.Host)
		}
	}
	return names
}

func (m *protectionRun) lastGood() protectedVersion { return m.good[len(m.good)-1] }

// removesMost reports whether a version removes more than half of the pods of the hosts that the fleet had when it was written.
func (m *protectionRun) removesMost(v protectedVersion) bool {
	placed, removed := 0, 0
	for _, group := range m.groups {
		if len(m.good) > 0 && m.lastGood().places(group) {
			placed++
			if !v.places(group) {
				removed++
			}
		}
	}
	return 2*removed > placed
}

func (m *protectionRun) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		m.tick()
	}
}

func (m *protectionRun) await(limit time.Duration, what string, ok func() bool) {
	m.T.Helper()
	for end := time.Now().Add(limit); !ok(); m.tick() {
		if time.Now().After(end) {
			m.failf("%s: not within %s", what, limit)
		}
	}
}

func (m *protectionRun) daemonSet() *appsv1.DaemonSet {
	return m.Stored("DaemonSet/web").(*appsv1.DaemonSet)
}

// allRun reports whether exactly the selected hosts that are up run a version. A tainted host may keep any pod, unless the version
// excludes its group.
func (m *protectionRun) allRun(v protectedVersion) bool {
	return !slices.ContainsFunc(m.machines, func(h *protectedHost) bool {
		if !v.places(h.group) {
			return h.id != ""
		}
		return !h.tainted && h != m.hostOff && h.sees != v.protectedPod
	})
}

// isAtRest reports whether a version is complete, and all hosts know that.
func (m *protectionRun) isAtRest(v protectedVersion) bool {
	return m.allRun(v) && m.hasSucceeded() && m.AllReady() && m.StatusesArrived()
}

func (m *protectionRun) awaitCompletion(limit time.Duration, v protectedVersion) {
	isUpdate := len(m.good) == 0 || v != m.lastGood()
	m.await(limit, fmt.Sprintf("Ends: %v completes", v), func() bool { return m.isAtRest(v) })
	m.attempt, m.good, m.goodName = nil, append(m.good, v), newestRevision(m.ModelFleet)
	m.written = []protectedPod{v.protectedPod}
	m.noteGroups()
	m.pass(20 * time.Second)

	m.checkAgreement(restingState{outcome: history.Complete, isUpdate: isUpdate})
	m.expected = expectation{}
}
