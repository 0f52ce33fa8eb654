package models

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/report"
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
}

type protectedHost struct {
	*agenttest.FleetHost
	name, group string
	started     sync.Map // *modelProcess by container ID

	id    string // of the running container; "" if there is none
	sees  protectedPod
	since time.Time

	tainted bool
	pod     string // the UID of the pod whose container ran last; a power failure restarts the same pod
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

func runProtection(f *agenttest.Fleet, q protectionSequence) {
	m := &protectionRun{ModelFleet: agenttest.NewModelFleet(f), protectionSequence: q, flaws: map[protectedPod]axisValue{}}
	m.Logf("%+v", q)
	defer m.reconnect()
	for _, group := range q.groups {
		m.addHost(group)
	}
	m.await(time.Minute, "the hosts are connected", m.AllReady)
	m.Hosts[0].Apply(agenttest.DefaultsOf(fmt.Sprintf(`%s, wave-soak: %s, progress-deadline: "%.0f"`, agenttest.ProtectOn, protectedSoak, protectedDeadline.Seconds())))
	if q.hasHostOff {
		m.addHostThatIsOff()
	}
	m.install()
	for _, c := range q.changes {
		m.change(c)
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
	if m.hasHostOff {
		return report.IsDoneWhereReachable(m.daemonSet(), false)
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
	if uid != h.pod && isOutdated {
		failf(m.ModelFleet, "Forward: %s has started %v, which is older than the last good version", h.name, sees)
	}
	h.pod = uid
}

// checkProtected is the main invariant. A host that has rebooted or joined may start a container, but only of the last good version.
func (m *protectionRun) checkProtected() {
	a := m.attempt
	if a == nil {
		return
	}
	if m.Hosts[0].End != nil && len(a.canaries) == 0 {
		for _, h := range m.Hosts[0].Why().Hosts {
			if h.Wave == 1 && !m.isTainted(h.Host) {
				a.canaries[h.Host] = true
			}
		}
	}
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
		failf(m.ModelFleet, "Protected: the canaries are %v", a.canaries)
	}
	for _, h := range m.machines {
		id, mustStay := a.ids[h.name]
		isGood := len(m.good) > 0 && h.sees == m.lastGood().protectedPod && m.lastGood().places(h.group)
		isAllowed := isGood || h.id == "" || h.pod == h.excused
		if !a.canaries[h.name] && ((mustStay && id != h.id) || !isAllowed) {
			failf(m.ModelFleet, "Protected: the pod of %s has changed before the canaries %v have passed", h.name, a.canaries)
		}
	}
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
			failf(m.ModelFleet, "%s: not within %s", what, limit)
		}
	}
}

// apply writes a version in Helm's order, which deletes a renamed Secret last. It returns the error of the DaemonSet's write.
func (m *protectionRun) apply(v protectedVersion) error {
	m.Logf("apply %v", v)
	m.written = append(m.written, v.protectedPod)
	m.Must(applyObject(m.ModelFleet, m.writer, "Secret/"+v.secretName, agenttest.JSONMap{}, agenttest.JSONMap{"apiVersion": "v1", "stringData": agenttest.JSONMap{"value": v.secret}}))
	m.Must(applyObject(m.ModelFleet, m.writer, "ConfigMap/conf", agenttest.JSONMap{}, agenttest.JSONMap{"apiVersion": "v1", "data": agenttest.JSONMap{"value": v.config}}))
	labels, selector := agenttest.JSONMap{"app": "web"}, agenttest.JSONMap{"key": "group", "operator": "In", "values": strings.Split(v.groups, "")}
	spec := agenttest.JSONMap{
		"affinity": agenttest.JSONMap{"nodeAffinity": agenttest.JSONMap{"requiredDuringSchedulingIgnoredDuringExecution": agenttest.JSONMap{
			"nodeSelectorTerms": []agenttest.JSONMap{{"matchExpressions": []agenttest.JSONMap{selector}}},
		}}},
		"containers": []agenttest.JSONMap{{
			"name": "web", "image": v.image, "volumeMounts": []agenttest.JSONMap{{"name": "conf", "mountPath": "/conf"}, {"name": "secret", "mountPath": "/secret"}},
		}},
		"volumes": []agenttest.JSONMap{{"name": "conf", "configMap": agenttest.JSONMap{"name": "conf"}}, {"name": "secret", "secret": agenttest.JSONMap{"secretName": v.secretName}}},
	}
	err := applyObject(m.ModelFleet, m.writer, "DaemonSet/web", agenttest.JSONMap{}, agenttest.JSONMap{"apiVersion": "apps/v1", "spec": agenttest.JSONMap{
		"selector": agenttest.JSONMap{"matchLabels": labels}, "template": agenttest.JSONMap{"metadata": agenttest.JSONMap{"labels": labels}, "spec": spec},
	}})
	for _, s := range m.Hosts[0].Loop.Cache.List(corev1.Resource("secrets"), "default", nil, nil) {
		if err == nil && s.GetName() != v.secretName {
			send(m.ModelFleet, m.writer, http.MethodDelete, path.Join("Secret", s.GetName()), "", nil)
		}
	}
	return err
}

func (m *protectionRun) daemonSet() *appsv1.DaemonSet {
	return m.Stored("DaemonSet/web").(*appsv1.DaemonSet)
}

// allRun reports whether exactly the selected hosts run a version. A tainted host may keep any pod, unless the version excludes its group.
func (m *protectionRun) allRun(v protectedVersion) bool {
	return !slices.ContainsFunc(m.machines, func(h *protectedHost) bool {
		if !v.places(h.group) {
			return h.id != ""
		}
		return !h.tainted && h.sees != v.protectedPod
	})
}

func (m *protectionRun) awaitCompletion(limit time.Duration, v protectedVersion) {
	m.await(limit, fmt.Sprintf("Ends: %v completes", v), func() bool {
		return m.allRun(v) && m.hasSucceeded() && m.AllReady() && m.StatusesArrived()
	})
	m.attempt, m.good, m.goodName = nil, append(m.good, v), newestRevision(m.ModelFleet)
	m.written = []protectedPod{v.protectedPod}
	m.noteGroups()
	m.pass(20 * time.Second)
}

// begin writes a version that must go through the canaries.
func (m *protectionRun) begin(v protectedVersion, c protectedChange) {
	m.attempt = &protectedAttempt{version: v, began: time.Now(), canaries: map[string]bool{}, ids: map[string]string{}}
	for _, h := range m.machines {
		m.attempt.ids[h.name] = h.id
	}
	m.Must(m.apply(v))
	if c.event == "" && c.nodeAmid == "" {
		return
	}
	m.pass(c.eventAt)
	if c.nodeAmid != "" && v.groups == m.lastGood().groups {
		m.editNode(c.nodeAmid, c)
	}
	if c.event != "" {
		m.disturb(c)
	}
}

func (m *protectionRun) disturb(c protectedChange) {
	a := m.attempt
	h, canaries := m.machines[c.pick%len(m.machines)], slices.Sorted(maps.Keys(a.canaries))
	m.Logf("event: %s, %s", c.event, h.name)
	switch c.event {
	case amidAgentRestart, amidReboot:
		h.Kill()
		if c.event == amidReboot {
			h.Fake.Reboot()
			delete(a.ids, h.name)
		}
		m.pass(3 * time.Second)
		m.startAgent(h)
	case amidDeleted:
		if len(m.isolated) == 0 && h.id != "" && !a.canaries[h.name] {
			delete(a.ids, h.name)
			m.deletePodOn(h)
		}
	case amidJoin:
		if len(m.isolated) == 0 {
			m.addHost(h.group)
		}
	case amidCutLink:
		if i := slices.IndexFunc(m.machines, func(h *protectedHost) bool { return slices.Contains(canaries, h.name) }); i >= 0 {
			m.cutLink = m.machines[i]
			m.pass(protectedDeadline + 5*time.Minute)
			m.cutLink = nil
			m.pass(time.Second)
		}
	}
}

func (m *protectionRun) awaitFailure() {
	m.await(10*time.Minute, "Ends: apply --wait fails", func() bool { return report.RolloutError(m.daemonSet()) != nil })
}

func (m *protectionRun) install() {
	v := protectedVersion{protectedPod{"web:first", "0", "0"}, "secret", m.first.groups}
	if m.first.flaw != "" {
		m.flaws[v.protectedPod] = m.first.flaw
		m.begin(v, m.first)
		m.awaitFailure()
		m.pass(2 * protectedSoak)
		m.await(5*time.Minute, "the hosts are connected again", func() bool { return len(m.isolated) == 0 && m.AllReady() })
		m.first.event = ""
	}
	v.image = "web:0"
	m.begin(v, m.first)
	m.awaitCompletion(10*time.Minute, v)
}

// next returns the version after a change.
func (m *protectionRun) next(c protectedChange) protectedVersion {
	m.serial++
	v, name := m.lastGood(), fmt.Sprint(m.serial)
	switch c.edit {
	case editConfigMap:
		v.config = name
	case editSecret:
		v.secret = name
	case editSecretName:
		v.secret, v.secretName = name, "secret-"+name
	case editPlacement:
		v.groups = c.groups
	case editEarlier:
		v = m.good[c.pick%len(m.good)]
	}
	if v == m.lastGood() || v.protectedPod == m.lastGood().protectedPod && c.flaw != "" {
		v.image = "web:" + name
	}
	return v
}

func (m *protectionRun) change(c protectedChange) {
	m.Logf("change %+v", c)
	m.editNode(c.nodeBefore, c)
	good, v := m.lastGood(), m.next(c)
	if !slices.ContainsFunc(m.groups, v.places) {
		m.editNode(nodeUntainted, c)
	}
	hasCanary := slices.ContainsFunc(m.groups, v.places)
	isStillRunning := slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return h.tainted && h.sees == v.protectedPod })
	if !hasCanary || isStillRunning {
		c.flaw = ""
	}
	if !hasCanary && !m.removesMost(v) { // no pod is left to protect
		m.Must(m.apply(v))
		m.awaitCompletion(time.Minute, v)
		return
	}
	m.flaws[v.protectedPod] = c.flaw
	m.begin(v, c)
	switch {
	case c.flaw != "":
		m.awaitRollback(v, c)
	case m.removesMost(v):
		m.awaitFailure()
		m.pass(3 * protectedSoak)
		m.await(time.Minute, "Exact: all pods stay", func() bool {
			return !slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return good.places(h.group) && h.id == "" })
		})
	default:
		m.awaitCompletion(10*time.Minute, v)
		return
	}
	switch {
	case c.flaw == "" && c.then == thenNothing:
		m.attempt = nil
		_, err := m.Hosts[0].Promote(false)
		m.Must(err)
		m.awaitCompletion(10*time.Minute, v)
	case c.flaw == "" && c.then == thenUndo && v.protectedPod == good.protectedPod && v.secretName == good.secretName:
		m.Undo(m.goodName)
		m.awaitCompletion(protectedSoak, good)
	default:
		m.Must(m.apply(good))
		m.awaitCompletion(protectedSoak, good)
	}
	delete(m.flaws, v.protectedPod)
}

// awaitRollback follows a flawed version until the canaries have their previous pods, and checks that it cannot be repeated by accident.
func (m *protectionRun) awaitRollback(v protectedVersion, c protectedChange) {
	restored := func() bool {
		return report.ConditionOf(m.daemonSet(), "Progressing").Reason == "RolledBack" && m.allRun(m.lastGood()) && m.AllReady() && m.StatusesArrived()
	}
	m.await(10*time.Minute, "Exact: the update is rolled back", restored)
	want := map[axisValue]string{flawCrash: "Exited", flawBlackHole: "CutOff"}[c.flaw]
	m.await(time.Minute, "Explained: the cause is "+want, func() bool {
		f := m.Hosts[0].Why().Failure
		return f != nil && f.Reason == want
	})
	if c.then != thenRetry {
		return
	}
	m.pass(protectedSoak)
	for _, h := range m.machines {
		m.attempt.ids[h.name] = h.id
	}
	m.attempt.canaries = map[string]bool{"none": true}
	if err := m.apply(v); err == nil || !strings.Contains(err.Error(), "picket rollout accept") {
		failf(m.ModelFleet, "Protected: the failed change is not refused with the way to retry it: %v", err)
	}
	m.pass(protectedSoak)
	patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/update-failed": nil}})
	m.begin(v, protectedChange{})
	m.pass(settleTime)
	m.await(10*time.Minute, "Exact: the retry is rolled back", restored)
}
