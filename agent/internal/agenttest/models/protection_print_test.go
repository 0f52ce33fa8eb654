package models

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestPrintProtectionSequences prints the sequences of PICKET_SEED without running them.
func TestPrintProtectionSequences(t *testing.T) {
	if os.Getenv("PICKET_SEED") == "" {
		t.Skip("set PICKET_SEED, and add -v")
	}

	for _, seed := range protectionSeeds(t) {
		t.Logf("seed %d: %s", seed, drawProtectionSequence(seed))
	}
}

// phrases is a list for a log.
type phrases []string

func (p *phrases) addIf(applies bool, format string, args ...any) {
	if applies {
		*p = append(*p, fmt.Sprintf(format, args...))
	}
}

func (q protectionSequence) String() string {
	fleet := phrases{fmt.Sprintf("hosts in the groups %v", q.groups), string(q.writer)}
	fleet.addIf(q.twoDoors, "two doors")
	fleet.addIf(q.usesStops, "stops in place of taints")
	fleet.addIf(q.hasHostOff, "another selected host is off")
	fleet.addIf(q.secretKind != "", "the Secret is %s", q.secretKind)
	fleet.addIf(q.gracePeriod > 0, "grace period %s", q.gracePeriod)

	lines := phrases{strings.Join(fleet, "; "), fmt.Sprintf("install on %s: %s", q.first.groups, q.first)}
	for i, c := range q.changes {
		lines = append(lines, fmt.Sprintf("change %d: %s", i+1, c))
	}
	lines.addIf(q.newFleet != nil, "restore in a new fleet: %+v", q.newFleet)
	return strings.Join(lines, "\n")
}

func (c protectedChange) String() string {
	recreates := c.edit == editRecreatedSecret || c.edit == editSameSecret || c.edit == editSameDaemonSet || c.then == thenRecreate
	mayFail := c.flaw != "" || c.edit == editPlacement || c.edit == editEarlier

	list := phrases{string(c.edit), string(cmp.Or(c.flaw, "good"))}
	list.addIf(c.edit == editPlacement, "groups %s", c.groups)
	list.addIf(c.nodeBefore != "", "before: %s", c.nodeBefore)
	list.addIf(c.outage != "", "%s before: %s", c.outageLead, c.outage)
	list.addIf(c.stopsSlowly, "old pods stop slowly")
	list.addIf(c.nodeAmid != "", "after %s: %s", c.eventAt, c.nodeAmid)
	list.addIf(c.event != "", "after %s: %s", c.eventAt, c.event)
	list.addIf(mayFail && c.then != "", "after a failure: %s", c.then)
	list.addIf(c.bounce != "", "meanwhile: %s", c.bounce)
	list.addIf(recreates, "%s", c.recreation)
	list.addIf(c.pick != 0, "pick %d", c.pick)
	list.addIf(c.nodePick != 0, "Node pick %d", c.nodePick)
	return strings.Join(list, "; ")
}

func (r recreation) String() string {
	list := phrases{fmt.Sprintf("%s from the deletion on door %d to the creation on door %d", r.gap, r.deleteDoor+1, r.createDoor+1)}
	list.addIf(r.changesLabel, "with another label")
	list.addIf(r.rebootsInGap, "with a reboot in between")
	return strings.Join(list, ", ")
}
