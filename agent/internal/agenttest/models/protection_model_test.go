package models

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// TestProtectionModel tests that no write to a protected DaemonSet, or to what its pods read, changes a pod outside the canaries before
// they have passed. See docs/design/testing.md. This file draws a sequence. The other files are:
//
//	protection_edges_test.go     draws the edge cases
//	protection_print_test.go     prints a sequence
//	protection_run_test.go       the fleet, and the invariants of its containers
//	protection_reports_test.go   the invariants of what clients report
//	protection_steps_test.go     a change, from its write to its end
//	protection_apply_test.go     the user's manifests
//	protection_recreate_test.go  objects that are deleted and created again
//	protection_nodes_test.go     taints, cordons and labels
//	protection_stops_test.go     picket stop, start and restart
//	protection_hosts_test.go     reboots, outages, and pods that stop slowly
//	protection_restore_test.go   a backup, and its restore in a new fleet
func TestProtectionModel(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	simtest.ParallelHosts(t)
	for _, seed := range protectionSeeds(t) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay: PICKET_SEED=%d go test ./agent/internal/agenttest/models -run TestProtectionModel -v", seed)

			q := drawProtectionSequence(seed)
			t.Log(q)
			runProtection(t, q)
		})
	}
}

// soakEdgeSequences is the number of sequences with edge cases in `make soak`.
const soakEdgeSequences = 2000

func protectionSeeds(t *testing.T) []uint64 {
	seeds, selected := modelSeeds(t, pinnedProtections, sampleProtections)
	if longtest.Soak() && !selected {
		seeds = append(seeds, edgeSeeds(soakEdgeSequences)...)
	}
	return seeds
}

func sampleProtections() (seeds []uint64) {
	for seed := range uint64(20) {
		seeds = append(seeds, seed+1, firstShapedSeed+seed)
	}
	seeds = slices.Concat(seeds, taintedSeeds(10), edgeSeeds(12), stopSeeds(12), pinnedProtections)
	slices.Sort(seeds)
	return slices.Compact(seeds)
}

func edgeSeeds(n uint64) (seeds []uint64) {
	for i := range n {
		seeds = append(seeds, firstEdgeSeed+i)
	}
	return seeds
}

// pinnedProtections have rarer situations.
var pinnedProtections = []uint64{
	29,     // a canary that has begun is not replaced when it is unreachable
	31, 76, // only the canary has a pod, and it disconnects its host, or a host joins
	24,  // a revision that only the canary runs is replaced during its soak time
	169, // a canary without contact must not pass its soak time
	278, // the placement changes during the soak time of a new DaemonSet

	200002, // the canary is tainted during its soak time
	200009, // a pod is deleted beside a tainted host, which later loses its taint

	firstShapedSeed, firstShapedSeed + 1, firstShapedSeed + 2, firstShapedSeed + 3, firstShapedSeed + 4,

	400149, // a backup is restored in a new fleet, whose door is not the backup's canary
	400123, // a wrong password comes by delete and create, and a host reboots during its trial
	400120, // the same data comes by delete and create, through another door and with another label
	400005, // an optional Secret is missing for some seconds
	400117, // a TLS Secret is bad
	400028, // a TLS Secret gets a label
	400035, // the next canary has just lost power
	400037, // an old pod needs longer to stop than the progress deadline
	400070, // the only other host has just shut down
	400068, // a host of the last wave has an old pod that stops slowly
	401997, // the door has chosen the only other host as the canary, although it shuts down
	400896, // a host joins, and has yet to acknowledge the change
	400282, // a backup has a revision that selects no host
	400053, // a refused template is deleted and applied again
	400008, // all clients count the same pods after a rollback
	400022, // an update is complete while a selected host is off
	400004, // a complete revision stays complete in the history

	firstStopSeed, firstStopSeed + 1, firstStopSeed + 2, firstStopSeed + 3,
	500040, // the canary is stopped during its soak time, and the last host reboots
	500173, // the only host is stopped and started while its removal awaits a promotion
}

// firstShapedSeed is the first seed whose fleet has one of the protectionShapes.
const firstShapedSeed = 300000

// protectionShapes have a group for each host. The DaemonSet selects the group a.
var protectionShapes = []struct {
	groups     string
	hasHostOff bool
}{{"a", false}, {"aa", false}, {"bbabb", false}, {"baa", false}, {"aa", true}}

// These values add to those of TestChangeModel and TestTrialModel.
const (
	editPlacement  axisValue = "placement"
	editSecretName axisValue = "renamed Secret"

	// What a version does on every host.
	flawCrash     axisValue = "crashes"
	flawBlackHole axisValue = "disconnects its host"

	amidCutLink axisValue = "the link of a canary is cut"
	amidJoin    axisValue = "a host joins"
	amidDeleted axisValue = "a pod is deleted"

	// What a user does to a Node.
	nodeTainted   axisValue = "a host is tainted"
	nodeOfCanary  axisValue = "the canary is tainted"
	nodeUntainted axisValue = "the taints are removed"
	nodeCordoned  axisValue = "a host is cordoned"
	nodeRelabeled axisValue = "a host gets another group"
)

const (
	protectedSoak     = 40 * time.Second
	protectedDeadline = time.Minute
)

// protectedVersion is the user's file. The template selects the hosts whose label group is a letter of groups.
type protectedVersion struct {
	protectedPod
	secretName, groups string
}

// protectedPod is the part of a version that a container sees.
type protectedPod struct{ image, config, secret string }

func (v protectedVersion) places(group string) bool { return strings.Contains(v.groups, group) }

type protectedChange struct {
	edit, flaw, event, then axisValue
	groups                  string // for editPlacement
	eventAt                 time.Duration
	pick                    int // selects a host or an earlier version

	// nodeBefore precedes the write, and nodeAmid precedes the event. nodePick selects their host.
	nodeBefore, nodeAmid axisValue
	nodePick             int
	// bounce is done to a host that is no canary: during the update, or while it is held or rolled back.
	bounce axisValue

	recreation  recreation // for the edits that delete an object, and for thenRecreate
	outage      axisValue
	outageLead  time.Duration // from the outage, or from when the door has noticed it, to the write
	stopsSlowly bool          // old pods use their whole grace period
}

type protectionSequence struct {
	groups   []string // by host
	twoDoors bool
	// hasHostOff adds a selected host that is off all the time.
	hasHostOff bool
	// usesStops makes the user stop the daemon on a host where the sequence would taint that host.
	usesStops bool
	writer    axisValue
	first     protectedChange // the installation
	changes   []protectedChange

	secretKind  axisValue     // "" for a required Opaque Secret
	gracePeriod time.Duration // 0 for the default
	newFleet    *newFleet     // for a restore after the last change; nil if there is none
}

func drawProtectionSequence(seed uint64) protectionSequence {
	r := rand.New(rand.NewPCG(seed, 2))
	q := protectionSequence{
		groups:   slices.Clone(drawFrom(r, []string{"a", "b", "c"}, []string{"a", "a", "b"}, []string{"a", "a", "b", "c"}, []string{"a", "a", "a", "b", "c"})),
		twoDoors: oneIn(r, 3), writer: drawFrom(r, viaClientSide, viaServerSide),
	}
	r.Shuffle(len(q.groups), func(i, j int) { q.groups[i], q.groups[j] = q.groups[j], q.groups[i] })
	draw := func(edit axisValue) protectedChange {
		c := protectedChange{
			edit: edit, flaw: drawFrom(r, "", "", "", flawCrash, flawCrash, flawBlackHole), groups: drawFrom(r, "a", "b", "ab", "bc", "abc", "abc", "typo"),
			event:   drawFrom(r, "", "", amidAgentRestart, amidReboot, amidCutLink, amidJoin),
			eventAt: drawTime(r, settleTime, protectedSoak/2), pick: r.IntN(60), then: drawFrom(r, thenNothing, thenUndo, thenRevert, thenRetry),
		}
		c.groups = strings.ReplaceAll(c.groups, "typo", "x")
		if c.flaw != "" && c.event == amidCutLink { // nobody could tell the two causes apart
			c.event = ""
		}
		return c
	}
	q.first = draw(editImage)
	q.first.groups = drawFrom(r, "a", "ab", "abc", "abc")
	for range 2 + r.IntN(2) {
		q.changes = append(q.changes, draw(drawFrom(r, editImage, editConfigMap, editSecret, editSecretName, editPlacement, editPlacement, editEarlier)))
	}
	switch {
	case seed >= firstStopSeed:
		q.addStops(r)
	case seed >= firstEdgeSeed:
		q.addEdgeCases(r)
	case seed >= firstShapedSeed:
		q.takeShape(seed)
	case seed >= firstTaintedSeed:
		q.addNodeEdits(r)
	}
	return q
}

// takeShape gives the fleet a shape, which no placement changes. No host is disconnected, because the others may lack a majority.
func (q *protectionSequence) takeShape(seed uint64) {
	shape := protectionShapes[seed%uint64(len(protectionShapes))]
	q.groups = strings.Split(shape.groups, "")
	q.hasHostOff = shape.hasHostOff
	q.twoDoors = false
	fit := func(c *protectedChange) {
		c.groups = "a"
		if c.flaw == flawBlackHole {
			c.flaw = flawCrash
		}
		if c.event == amidCutLink {
			c.event = amidReboot
		}
	}
	fit(&q.first)
	for i := range q.changes {
		fit(&q.changes[i])
	}
}

// addNodeEdits lets a tainted host miss a good update, before the other changes.
func (q *protectionSequence) addNodeEdits(r *rand.Rand) {
	q.first.groups, q.first.flaw = "abc", ""
	for i := range q.changes {
		c := &q.changes[i]
		c.event = drawFrom(r, c.event, amidDeleted, amidReboot)
		c.nodeBefore = drawFrom(r, "", "", nodeTainted, nodeCordoned, nodeRelabeled)
		c.nodeAmid = drawFrom(r, "", "", nodeOfCanary, nodeUntainted, nodeCordoned, nodeRelabeled)
		c.nodePick = r.IntN(60)
	}
	missed := protectedChange{edit: drawFrom(r, editImage, editConfigMap, editSecret), nodeBefore: nodeTainted, nodePick: r.IntN(60)}
	q.changes = slices.Insert(q.changes, 0, missed)
}
