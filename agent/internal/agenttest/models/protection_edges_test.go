package models

import (
	"math/rand/v2"
	"slices"
	"time"
)

// firstEdgeSeed is the first seed whose sequence has edge cases: objects that are deleted and created again, other kinds of Secrets,
// hosts that go off, pods that stop slowly, and a restore in a new fleet.
const firstEdgeSeed = 400000

const (
	editRecreatedSecret axisValue = "the Secret is deleted, and created with other data"
	editSameSecret      axisValue = "the Secret is deleted, and created with equal data"
	editSecretLabel     axisValue = "the Secret gets another label"
	editSameDaemonSet   axisValue = "the DaemonSet is deleted and applied"

	thenRecreate axisValue = "the DaemonSet is deleted, and the refused template is applied"

	secretOptional axisValue = "optional"
	secretTLS      axisValue = "TLS"

	// What happens to a host just before a change.
	outageOfCanary   axisValue = "the next canary loses power"
	outageKnown      axisValue = "the only other host loses power, and the door notices"
	outageByShutdown axisValue = "the only other host shuts down"
)

// recreation is how an object is deleted and created again.
type recreation struct {
	gap time.Duration
	// deleteDoor and createDoor are indexes of hosts.
	deleteDoor, createDoor int
	// These are only for a Secret.
	changesLabel, rebootsInGap bool
}

// replaceWindow is the time in which a DaemonSet that is created again on the same door needs no canary.
const replaceWindow = 15 * time.Second

func (r recreation) isReplacement() bool {
	return r.gap < replaceWindow && r.deleteDoor == r.createDoor
}

// newFleet is the fleet on whose first door a backup is restored.
type newFleet struct {
	plainHosts int  // they join after the restore
	joinAtOnce bool // they do not wait until the door is at rest
	skipsDoor  bool // the DaemonSet does not select the door
}

// situation is the edge case of a step. Each failure begins with it.
type situation string

const (
	situationOrdinary      situation = "ordinary change"
	situationRestore       situation = "restore in a new fleet"
	situationNewData       situation = "other data by delete and create"
	situationSameData      situation = "same data by delete and create"
	situationTLS           situation = "TLS Secret"
	situationCanaryOff     situation = "canary has lost power"
	situationSlowStop      situation = "old pod stops slowly"
	situationOtherHostOff  situation = "only other host is off"
	situationRefused       situation = "refused template is deleted and applied"
	situationSameDaemonSet situation = "good template is deleted and applied"
	situationAtRest        situation = "one answer at rest"
)

func (q protectionSequence) situationOf(c protectedChange) situation {
	writesSecret := slices.Contains([]axisValue{editSecret, editSecretName, editSecretLabel, editEarlier}, c.edit)
	switch {
	case c.outage == outageOfCanary:
		return situationCanaryOff
	case c.outage != "":
		return situationOtherHostOff
	case c.stopsSlowly:
		return situationSlowStop
	case c.edit == editRecreatedSecret:
		return situationNewData
	case c.edit == editSameSecret:
		return situationSameData
	case c.edit == editSameDaemonSet:
		return situationSameDaemonSet
	case writesSecret && q.secretKind == secretTLS:
		return situationTLS
	default:
		return situationOrdinary
	}
}

// addEdgeCases turns most of the changes of a sequence into edge cases.
func (q *protectionSequence) addEdgeCases(r *rand.Rand) {
	if oneIn(r, 2) {
		q.takeShape(r.Uint64())
	}

	isPair := len(q.groups) == 2 && !q.hasHostOff
	if isPair {
		q.groups[1] = drawFrom(r, "a", "a", "b")
	}
	q.twoDoors = len(q.groups) > 1 && oneIn(r, 2)
	q.secretKind = drawFrom(r, "", "", secretOptional, secretTLS)

	// The lower seeds cover failed installations, which take long.
	q.first.flaw = ""
	q.first.event = ""

	for i := range q.changes {
		q.drawEdgeCase(r, &q.changes[i])
	}

	if isPair && !oneIn(r, 3) { // few fleets have two hosts, and a later change may add one
		q.changes[0] = q.drawOutage(r)
	}

	// A host cannot be told to stop its pods quickly again, and a restore leaves the fleet. So both come last.
	last := &q.changes[len(q.changes)-1]
	switch r.IntN(6) {
	case 0:
		*last = protectedChange{edit: drawContentEdit(r), pick: last.pick, stopsSlowly: true}
		q.gracePeriod = protectedDeadline + drawTime(r, 15*time.Second, 90*time.Second)
	case 1:
		*last = protectedChange{edit: drawFrom(r, editImage, editImage, editSecret, editSecretName, editRecreatedSecret)}
		q.newFleet = &newFleet{plainHosts: r.IntN(3), joinAtOnce: oneIn(r, 2)}
		q.newFleet.skipsDoor = q.newFleet.plainHosts > 0 && oneIn(r, 3)
	}
}

func drawContentEdit(r *rand.Rand) axisValue {
	return drawFrom(r, editImage, editConfigMap, editSecret)
}

// drawEdgeCase replaces a change, or keeps it. An edge case has no network partition.
func (q protectionSequence) drawEdgeCase(r *rand.Rand, c *protectedChange) {
	edge := *c
	edge.flaw = drawFrom(r, "", flawCrash)
	edge.event = drawFrom(r, "", amidReboot, amidReboot, amidAgentRestart, amidJoin, amidDeleted)

	switch r.IntN(11) {
	case 0, 1:
		edge.edit = editRecreatedSecret
		edge.recreation = q.drawSecretRecreation(r)
	case 2:
		edge = protectedChange{edit: editSameSecret, pick: c.pick, recreation: q.drawSecretRecreation(r)}
	case 3:
		edge = protectedChange{edit: editSecretLabel}
	case 4:
		edge.edit = editSecret
	case 5:
		edge = protectedChange{edit: editSameDaemonSet, recreation: q.drawDaemonSetRecreation(r)}
	case 6:
		edge = protectedChange{edit: editImage, flaw: flawCrash, then: thenRecreate, recreation: q.drawDaemonSetRecreation(r)}
	case 7, 8:
		edge = q.drawOutage(r)
	default:
		return // the ordinary change stays
	}
	*c = edge
}

func (q protectionSequence) drawDoors(r *rand.Rand) recreation {
	if !q.twoDoors {
		return recreation{}
	}
	return recreation{deleteDoor: r.IntN(2), createDoor: r.IntN(2)}
}

// drawSecretRecreation keeps the gap well below the ten minutes for which a deleted Secret stays with its pods.
func (q protectionSequence) drawSecretRecreation(r *rand.Rand) recreation {
	drawn := q.drawDoors(r)
	drawn.gap = drawFrom(r, 0, drawTime(r, time.Second, 20*time.Second), drawTime(r, 20*time.Second, 4*time.Minute))
	drawn.changesLabel = oneIn(r, 3)
	drawn.rebootsInGap = drawn.gap > 0 && oneIn(r, 2)
	return drawn
}

// drawDaemonSetRecreation avoids gaps near the end of the replaceWindow.
func (q protectionSequence) drawDaemonSetRecreation(r *rand.Rand) recreation {
	drawn := q.drawDoors(r)
	drawn.gap = drawFrom(r, 0, drawTime(r, time.Second, 10*time.Second), drawTime(r, 20*time.Second, time.Minute))
	return drawn
}

// drawOutage draws a change without an event, because a second host that is down could cost the majority.
func (q protectionSequence) drawOutage(r *rand.Rand) protectedChange {
	c := protectedChange{edit: drawContentEdit(r), flaw: drawFrom(r, "", "", "", flawCrash)}
	switch {
	case q.hasHostOff || len(q.groups) == 1:
		return c
	case len(q.groups) == 2:
		c.outage = drawFrom(r, outageKnown, outageByShutdown)
	default:
		c.outage = outageOfCanary
	}
	c.outageLead = drawTime(r, 0, 5*time.Second)
	return c
}
