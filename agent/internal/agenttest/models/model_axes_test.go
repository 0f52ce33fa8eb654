package models

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// axisValue is a value of one of the five axes.
type axisValue string

const (
	viaFile       axisValue = "file"
	viaClientSide axisValue = "client-side"
	viaServerSide axisValue = "server-side"
	viaHelm3      axisValue = "helm3"
	viaHelm4      axisValue = "helm4"
	viaSet        axisValue = "set"
	viaUndo       axisValue = "undo"      // the owner writes the change, and `rollout undo` reverts it
	viaRestore    axisValue = "restore"   // the same with `restore --replace`
	viaPrune      axisValue = "prune"     // a file has the change, and `prune` runs in each phase of the update
	viaNewOwner   axisValue = "new owner" // another client has taken the objects over before the change

	editImage        axisValue = "image"
	editConfigMap    axisValue = "ConfigMap"
	editBoth         axisValue = "image and ConfigMap"
	editSecret       axisValue = "Secret"
	editOverride     axisValue = "override"
	renamedContainer axisValue = "renamed container"
	removedContainer axisValue = "removed container"
	renamedVariable  axisValue = "renamed variable"
	removedVariable  axisValue = "removed variable"
	renamedKey       axisValue = "renamed key"
	removedKey       axisValue = "removed key"
	renamedAccount   axisValue = "renamed account"
	removedAccount   axisValue = "removed account"
	renamedObject    axisValue = "renamed object"
	removedObject    axisValue = "removed object"

	// The daemon fails if it finds one of these words in its image name, its variables or its files.
	failsNever  axisValue = "good"
	failsToPull axisValue = "unpullable"
	failsAtOnce axisValue = "crashes-at-once"
	failsLate   axisValue = "crashes-late"
	failsProbe  axisValue = "never-ready"

	policyDefault  axisValue = "default"
	policySoak     axisValue = "soak"
	policyHold     axisValue = "Hold"
	policyPause    axisValue = "pause"
	policyRollback axisValue = "Rollback"
	policySurge    axisValue = "maxSurge"
	policyConfig   axisValue = "restart-on-config"
	policyWindow   axisValue = "window"     // it is closed when the change is written
	policyCheck    axisValue = "wave-check" // a daemon with failsAtOnce then stays Ready, and only Prometheus shows its failure

	amidNothing      axisValue = "nothing"
	amidRestart      axisValue = "container restart"
	amidReboot       axisValue = "reboot"
	amidNewHost      axisValue = "new host"
	amidAgentRestart axisValue = "agent restart"
	amidPartition    axisValue = "partition"
	amidCorrection   axisValue = "corrected change"
)

var (
	modelOwners  = []axisValue{viaFile, viaClientSide, viaServerSide, viaHelm3, viaHelm4}
	modelWriters = slices.Concat(modelOwners, []axisValue{viaSet, viaUndo, viaRestore, viaPrune})
	modelChanges = []axisValue{
		editImage, editConfigMap, editBoth, editSecret, editOverride, renamedContainer, removedContainer, renamedVariable, removedVariable,
		renamedKey, removedKey, renamedAccount, removedAccount, renamedObject, removedObject,
	}
	modelFailures   = []axisValue{failsNever, failsToPull, failsAtOnce, failsLate, failsProbe}
	modelPolicies   = []axisValue{policyDefault, policySoak, policyHold, policyPause, policyRollback, policySurge, policyConfig, policyWindow, policyCheck}
	modelMeanwhiles = []axisValue{amidNothing, amidRestart, amidReboot, amidNewHost, amidAgentRestart, amidPartition, amidCorrection}

	modelAxes = [][]axisValue{slices.Concat(modelWriters, []axisValue{viaNewOwner}), modelChanges, modelFailures, modelPolicies, modelMeanwhiles}
)

// axisValues are the values of one step. A step can have several policies.
type axisValues []axisValue

func (v axisValues) has(value axisValue) bool { return slices.Contains(v, value) }

// pairs returns the pairs of values from two different axes.
func (v axisValues) pairs() (pairs []string) {
	var earlier axisValues
	for _, axis := range modelAxes {
		present := slices.DeleteFunc(slices.Clone(axis), func(value axisValue) bool { return !v.has(value) })
		for _, a := range earlier {
			for _, b := range present {
				pairs = append(pairs, string(a+" + "+b))
			}
		}
		earlier = append(earlier, present...)
	}
	return pairs
}

func allValuePairs() map[string]bool {
	all := map[string]bool{}
	for _, pair := range axisValues(slices.Concat(modelAxes...)).pairs() {
		all[pair] = true
	}
	return all
}

// modelSequence is all that a seed decides. The order of goroutines and packets is not part of it.
type modelSequence struct {
	installer axisValue
	policy    axisValues
	steps     []modelStep
	job       axisValue // how the Job at the end fails; "" for no Job

	canary   int  // index of the host
	twoDoors bool // otherwise two of the three hosts are plain
	mounts   bool // the pod also has a subPath and a Secret volume
	rereads  bool // the daemon watches its configuration file
	recovers bool // after a late crash, the daemon runs for another minute
	slowJoin bool // a new host gets the DaemonSet some seconds before the statuses of the other hosts

	outsiderIsCanary string // the value of the outsider's label; "" if there is no outsider
	stopsOutsider    bool
}

// modelStep is one change, with its correction if it is bad or was reverted.
type modelStep struct {
	owner, writer, change, failure, meanwhile axisValue

	inSecret bool          // the key or object is that of a Secret, not of a ConfigMap
	retries  bool          // after a rollback, the user first applies the same manifests again
	returns  bool          // the correction is the last good manifests, as after `git revert`
	gap      time.Duration // between the requests for the ConfigMap and for the DaemonSet
	delay    time.Duration // from the change to the event
	outage   time.Duration // of a reboot or partition
	victim   int           // index of the host that the event affects
}

func drawFrom[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func drawSequence(seed uint64) modelSequence {
	r := rand.New(rand.NewPCG(seed, 0))
	q := modelSequence{
		installer: drawFrom(r, modelOwners...), policy: drawPolicy(r),
		canary: r.IntN(3), twoDoors: r.IntN(2) == 0, mounts: r.IntN(3) == 0, rereads: r.IntN(2) == 0,
	}
	q.recovers = r.IntN(3) == 0 && q.hasWaves() // without waves, the second crash is after the progress deadline
	if r.IntN(10) == 0 {
		q.job = drawFrom(r, failsNever, failsAtOnce)
	}
	owner := q.installer
	changes := slices.Concat(modelChanges, []axisValue{editConfigMap, editBoth}) // what people change most
	for _, i := range r.Perm(len(changes))[:drawFrom(r, 1, 1, 1, 1, 1, 2)] {
		step := drawStep(r, owner, changes[i])
		q.steps, owner = append(q.steps, step), step.owner
	}
	if r.IntN(5) > 0 {
		q.installer = q.steps[0].owner
	}
	q.slowJoin = r.IntN(2) == 0
	if seed >= firstTaintedSeed {
		q.outsiderIsCanary = drawFrom(r, "false", "false", "true")
		q.stopsOutsider = seed >= firstStopSeed
	}
	isPinnedBeforeGates := slices.Contains(pinnedSeeds, seed) && seed < firstTaintedSeed
	if isPinnedBeforeGates || q.policy.has(policyDefault) {
		return q
	}
	if r.IntN(4) == 0 {
		q.policy = append(q.policy, policyWindow)
	}
	if r.IntN(2) == 0 && q.policy.has(policySoak) {
		q.policy = append(q.policy, policyCheck)
	}
	return q
}

func drawPolicy(r *rand.Rand) axisValues {
	policy := slices.DeleteFunc(axisValues{
		drawFrom(r, "", policySoak, policyHold), drawFrom(r, "", "", "", policyPause), drawFrom(r, "", policyRollback, policyRollback),
		drawFrom(r, "", "", "", policySurge), drawFrom(r, "", policyConfig, policyConfig),
	}, func(v axisValue) bool { return v == "" })
	if r.IntN(15) == 0 || len(policy) == 0 {
		return axisValues{policyDefault}
	}
	return policy
}

func drawStep(r *rand.Rand, owner, change axisValue) modelStep {
	step := modelStep{
		owner: owner, writer: drawFrom(r, modelWriters...), change: change, failure: drawFrom(r, modelFailures...), meanwhile: drawFrom(r, modelMeanwhiles...),
		inSecret: r.IntN(2) == 0, gap: drawFrom(r, 0, 20*time.Millisecond, 500*time.Millisecond), victim: r.IntN(3),
		delay: drawFrom(r, 50*time.Millisecond, time.Second, 3*time.Second, 12*time.Second), outage: drawFrom(r, 2*time.Second, 8*time.Second, 25*time.Second),
	}
	if slices.Contains(modelOwners, step.writer) {
		step.owner = step.writer
		step.retries = r.IntN(4) == 0 && step.owner != viaFile && step.failure != failsLate
		// In Kubernetes too, Helm 3 does not remove what a failed release has added.
		step.returns = r.IntN(4) == 0 && (step.owner != viaHelm3 || axisValues{editImage, editConfigMap, editBoth, editSecret}.has(change))
	} else if step.writer == viaPrune {
		step.owner = viaFile
	}
	return step
}

func (q modelSequence) hasWaves() bool { return q.policy.has(policySoak) || q.policy.has(policyHold) }

func (q modelSequence) hasFailure(failure axisValue) bool {
	return slices.ContainsFunc(q.steps, func(s modelStep) bool { return s.failure == failure })
}

// deadline is the progress deadline and the soak time. It is as short as the failures allow, because virtual time costs CPU time too.
func (q modelSequence) deadline() time.Duration {
	if q.hasFailure(failsLate) {
		return lateCrash + 15*time.Second
	}
	return 15 * time.Second
}

// combinations returns what the sequence adds to a sample: its pairs, and larger combinations in which features depend on each other.
func (q modelSequence) combinations() (all []string) {
	add := func(values ...any) { all = append(all, fmt.Sprintln(values...)) }
	add("Job", q.job)
	owner := q.installer
	for _, s := range q.steps {
		values := append(axisValues{s.writer, s.change, s.failure, s.meanwhile}, q.policy...)
		if s.owner != owner {
			values = append(values, viaNewOwner)
			add("handover", owner, s.owner)
		}
		all, owner = append(all, values.pairs()...), s.owner
		rollsBack := q.policy.has(policyRollback) && s.failure != failsNever && s.meanwhile != amidCorrection
		if rollsBack && s.writer == s.owner && s.change == renamedContainer {
			add("bookkeeping", s.owner)
		}
		if rollsBack && s.retries != s.returns {
			add("after a rollback", s.owner, s.retries)
		}
		if rollsBack && s.failure == failsLate && s.writer == viaPrune && s.change == renamedObject && !q.hasWaves() {
			add("prune before a late failure")
		}
		if rollsBack && s.failure == failsLate && s.change == editImage {
			add("late", q.policy.has(policySoak), q.policy.has(policyHold), q.recovers)
		}
		if q.policy.has(policyConfig) && q.hasWaves() && (s.change == editConfigMap || s.change == editBoth) {
			add("snapshot", s.change, rollsBack, s.writer == viaUndo)
			add("snapshot", s.meanwhile, q.mounts && s.victim != q.canary)
		}
		if q.policy.has(policyCheck) && s.failure == failsAtOnce {
			add("silent", rollsBack, q.twoDoors)
		}
		if s.writer == viaFile && s.change == removedKey {
			add("key", s.inSecret)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
