package models

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// editNode changes a Node, if enough other hosts run the last good version. Outside an update,
// it waits until the pods have followed.
func (m *protectionRun) editNode(edit axisValue, c protectedChange) {
	if edit == "" || len(m.isolated) > 0 {
		return
	}
	h := m.machines[c.nodePick%len(m.machines)]
	hasSpareHost := m.placedHosts() > 2
	isCanary := m.attempt != nil && m.attempt.canaries[h.name]
	switch edit {
	case nodeCordoned:
		setCordoned(m.ModelFleet, h.name, true)
	case nodeTainted:
		if hasSpareHost {
			m.taint(h, true)
		}
	case nodeOfCanary:
		if c.flaw == "" && m.placedHosts() > 1 {
			m.taintCanary()
		}
	case nodeUntainted:
		for _, h := range m.machines {
			m.taint(h, false)
		}
	case nodeRelabeled:
		if hasSpareHost && !isCanary && !h.tainted {
			m.regroup(h, []string{"a", "b", "c"}[c.pick%3])
		}
	}
	m.pass(time.Second)
	if m.attempt == nil {
		m.await(5*time.Minute, "the pods follow their Nodes", func() bool { return m.allRun(m.lastGood()) && m.AllReady() && m.StatusesArrived() })
		m.pass(20 * time.Second)
		m.noteGroups()
	}
}

// placedHosts counts the hosts that the last good version selects.
func (m *protectionRun) placedHosts() (n int) {
	for _, h := range m.machines {
		if !h.tainted && m.lastGood().places(h.group) {
			n++
		}
	}
	return n
}

// noteGroups records the groups of the hosts that a version can select.
func (m *protectionRun) noteGroups() {
	m.groups = nil
	for _, h := range m.machines {
		if !h.tainted {
			m.groups = append(m.groups, h.group)
		}
	}
}

func (m *protectionRun) isTainted(name string) bool {
	return slices.ContainsFunc(m.machines, func(h *protectedHost) bool { return h.name == name && h.tainted })
}

func (m *protectionRun) taint(h *protectedHost, tainted bool) {
	if h.tainted == tainted {
		return
	}
	if m.usesStops {
		m.stopOrStart(h, tainted)
		return
	}
	h.tainted, h.excused = tainted, h.pod
	if m.attempt != nil && h.sees != m.lastGood().protectedPod { // a rollback may give the host the last good version
		delete(m.attempt.ids, h.name)
	}
	setTainted(m.ModelFleet, h.name, tainted)
}

// taintCanary taints the only canary during its soak time. Another host then has to try the version for a whole soak time.
func (m *protectionRun) taintCanary() {
	a := m.attempt
	for _, h := range m.machines {
		if len(a.canaries) == 1 && a.canaries[h.name] && h.sees == a.version.protectedPod {
			a.ids[h.name] = h.id
			clear(a.canaries)
			m.taint(h, true)
		}
	}
}

// regroup changes a label in the host's configuration.
func (m *protectionRun) regroup(h *protectedHost, group string) {
	m.Logf("%s is in group %s", h.name, group)
	h.Kill()
	h.group, h.excused = group, h.pod
	h.Config.Node.Labels = maps.Clone(h.Config.Node.Labels)
	h.Config.Node.Labels["group"] = group
	if m.attempt != nil {
		delete(m.attempt.ids, h.name)
	}
	m.startAgent(h)
}

func (m *protectionRun) deletePodOn(h *protectedHost) {
	for _, host := range m.Hosts[0].Why().Hosts {
		if host.Host == h.name && host.Pod != "" {
			m.Must(h.Delete(corev1.Resource("pods"), "default", host.Pod))
		}
	}
}
