package job

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/window"
)

// The simulator runs Plan and the status codec on a few hosts. This file has its model of the fleet: replicated data and the network.

const (
	maxSimHosts = 6
	maxSimJobs  = 4
	simJobNames = 2
	simDeadline = 10 * time.Minute
	simSoak     = time.Minute
	maxSimSkew  = 3 * time.Second
)

var (
	t0       = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	simNames = [maxSimHosts]string{"a", "b", "c", "d", "e", "f"}
)

// simSpec is what a user writes.
type simSpec struct {
	name                int
	parallelism         int32
	backoffLimit        int32
	reboot              string
	noPod               bool
	continues, suspend  bool
	soak                string // "" for no waves
	activeDeadline, ttl int64  // 0 for none
}

func (spec simSpec) object(uid types.UID, created time.Time) *batchv1.Job {
	j := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "job" + strconv.Itoa(spec.name), UID: uid, Generation: 1, CreationTimestamp: metav1.NewTime(created),
			Annotations: map[string]string{
				AnnotationReboot: spec.reboot, AnnotationSettle: "0s", protect.Deadline: strconv.Itoa(int(simDeadline.Seconds())),
			},
		},
		Spec: batchv1.JobSpec{Parallelism: &spec.parallelism, BackoffLimit: &spec.backoffLimit, Suspend: &spec.suspend},
	}
	j.Spec.Template.Spec.NodeSelector = map[string]string{"fits": "true"}
	if !spec.noPod {
		j.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main"}}
	}
	if spec.continues {
		j.Annotations[protect.OnFailure] = OnFailureContinue
	}
	if spec.soak != "" {
		j.Annotations[protect.Waves], j.Annotations[protect.WaveSoak] = "wave=1; wave=2", spec.soak
	}
	if spec.activeDeadline > 0 {
		j.Spec.ActiveDeadlineSeconds = &spec.activeDeadline
	}
	if spec.ttl > 0 {
		j.Spec.TTLSecondsAfterFinished = new(int32(spec.ttl))
	}
	return j
}

// simVersion is one stored version of a Job.
type simVersion struct {
	simSpec
	generation uint64
	hash       uint16
	object     *batchv1.Job
	scope      Scope
}

func (v *simVersion) isNewerThan(w *simVersion) bool {
	return v != nil && (w == nil || v.generation > w.generation || v.generation == w.generation && v.hash > w.hash)
}

// simJob is a Job with one uid, and what has really happened to it.
type simJob struct {
	*simVersion // the first
	index       int
	derived     *appsv1.DaemonSet
	waves       []daemonset.Wave
	promoted    bool
	relabeled   bool
	finish      *Finish // the first that a door wrote
	on          [maxSimHosts]simRun
	// entriesAtFinish: see recordFinishes.
	entriesAtFinish []uint64
}

// simRun is what a Job has really done on one host.
type simRun struct {
	pods, podsOfDisk, reboots int
	succeeded                 bool
	allowed                   int32     // the parallelism under which its turn began
	ended                     time.Time // when its record first had a result
	forgot                    bool      // it has lost its disk since the creation of the Job
	late                      bool      // all other hosts had the finish while it was out of touch
	// unreachable is since when it has not reached each host, and overdue a host that it has not reached for the deadline. See watchDeadlines.
	unreachable [maxSimHosts]time.Time
	overdue     string
}

// simStored is what a host stores of one Job.
type simStored struct {
	version *simVersion
	deleted bool
	stage   uint
	finish  *Finish
}

func (s simStored) exists() bool { return s.version != nil && !s.deleted }

// simStatus is a status as other hosts decode it.
type simStatus struct {
	sequence int
	status   daemonset.Status
}

// simData is everything that hosts replicate.
type simData struct {
	jobs     [maxSimJobs]simStored
	roster   [maxSimHosts]daemonset.Entry
	statuses [simJobNames][maxSimHosts]*simStatus
}

// simParts selects parts of simData, which travel independently.
type simParts uint8

const (
	partJobs simParts = 1 << iota
	partStages
	partFinishes
	partRoster
	partStatuses
	allParts = partStatuses<<1 - 1
)

type simMessage struct {
	to    int
	parts simParts
	data  *simData
}

type simulation struct {
	window   window.Window // of all Jobs
	random   *rand.Rand
	without  mutant
	now      time.Time
	hosts    []*simHost
	jobs     []*simJob
	flight   []simMessage
	sequence int
	// crashes is the chance in a thousand that an agent crashes between two steps of a decision, or cannot save it.
	crashes int
	// restless: the agents of doors keep restarting, also after all other faults have ended.
	restless bool
	// healed is when the last fault ended; zero if there are lasting faults.
	healed  time.Time
	flaw    string
	trace   []string
	tracing bool

	roster map[string]daemonset.Entry      // reused by each plan
	others map[string]daemonset.PeerStatus // reused by each plan
}

// newSimulation returns a healthy fleet whose first hosts are the doors.
func newSimulation(seed uint64, without mutant, hosts, doors int) *simulation {
	s := &simulation{
		random: rand.New(rand.NewPCG(seed, 1)), without: without, now: t0,
		roster: map[string]daemonset.Entry{}, others: map[string]daemonset.PeerStatus{},
	}
	for i := range hosts {
		h := &simHost{index: i, door: i < doors, powered: true, running: true, ready: true, daemon: true, required: true, synced: t0.Add(-time.Hour)}
		for j := range hosts {
			h.roster[j].Number = 2
		}
		h.relabel(true, 0)
		s.hosts = append(s.hosts, h)
	}
	return s
}

func (s *simulation) note(h *simHost, format string, args ...any) {
	if s.tracing {
		s.trace = append(s.trace, fmt.Sprintf("%8s %s: ", s.now.Sub(t0).Round(time.Second), h.node.Name)+fmt.Sprintf(format, args...))
	}
}

func (s *simulation) chance(of int) bool { return s.random.IntN(of) == 0 }

// reaches reports whether the messages of one host arrive at another.
func (s *simulation) reaches(from, to *simHost) bool {
	return from.running && to.running && !from.cut[to.index]
}

// merge applies data from another host.
func (s *simulation) merge(h *simHost, from *simData, parts simParts) {
	before := h.simData
	for k := range s.jobs {
		mine, theirs := &h.jobs[k], &from.jobs[k]
		if parts&partJobs != 0 && theirs.version.isNewerThan(mine.version) {
			mine.version = theirs.version
		}
		mine.deleted = mine.deleted || parts&partJobs != 0 && theirs.deleted
		if parts&partStages != 0 {
			mine.stage = max(mine.stage, theirs.stage)
		}
		if parts&partFinishes != 0 && theirs.finish != nil && (mine.finish == nil || theirs.finish.Time.Before(&mine.finish.Time)) {
			mine.finish = theirs.finish
		}
	}
	for j := range s.hosts {
		if e, mine := from.roster[j], h.roster[j]; parts&partRoster != 0 && (e.Number > mine.Number || e.Number == mine.Number && e.Out) {
			h.roster[j] = e
		}
		for name := range simJobNames {
			theirs, mine := from.statuses[name][j], &h.statuses[name][j]
			if parts&partStatuses != 0 && j != h.index && theirs != nil && (*mine == nil || theirs.sequence > (*mine).sequence) {
				*mine = theirs
			}
		}
	}
	if h.simData != before {
		s.applyData(h)
	}
}

// applyData is what an agent does after its data has changed.
func (s *simulation) applyData(h *simHost) {
	h.dirty = true
	for k, j := range s.jobs {
		for _, earlier := range s.jobs[:k] {
			if h.jobs[k].version != nil && earlier.name == j.name {
				h.jobs[earlier.index].deleted = true // the later Job has replaced it
			}
		}
	}
	switch {
	case !h.roster[h.index].Out:
	case h.removed:
		s.powerOff(h)
	default:
		s.raise(h) // it was reaped
		s.loseTouch(h)
	}
}

func (s *simulation) raise(h *simHost) {
	h.roster[h.index], h.dirty = daemonset.Entry{Number: h.roster[h.index].Number + 1}, true
	s.note(h, "raises its entry to %d", h.roster[h.index].Number)
}

// compare lets a host fetch all that another host has.
func (s *simulation) compare(h, with *simHost, parts simParts) {
	if h == with || !s.reaches(with, h) {
		return
	}
	s.merge(h, &with.simData, parts|allParts&^partStatuses)
	if h.running && h.synced.IsZero() && s.seesDoor(h) {
		h.synced, h.dirty = h.clock(s.now), true
		s.note(h, "is synced with %s", with.node.Name)
	}
}

func (s *simulation) seesDoor(h *simHost) bool {
	return slices.ContainsFunc(s.hosts, func(d *simHost) bool { return d.door && !h.failed[d.index] })
}

// loseTouch records that a host may have missed changes.
func (s *simulation) loseTouch(h *simHost) {
	h.synced, h.dirty = time.Time{}, true
	for k, j := range s.jobs {
		lacks := func(o *simHost) bool { return o != h && o.jobs[k].finish == nil }
		j.on[h.index].late = !slices.ContainsFunc(s.hosts, lacks) && !slices.ContainsFunc(j.on[:], func(r simRun) bool { return r.forgot })
	}
}

// detect updates whether a host considers another one unreachable.
func (s *simulation) detect(h, other *simHost) {
	failed := h != other && !s.reaches(other, h)
	if !h.running || h.failed[other.index] == failed {
		return
	}
	h.failed[other.index], h.dirty = failed, true
	s.note(h, "finds %s unreachable: %t", other.node.Name, failed)
	for k := range h.lostSince {
		h.lostSince[k][other.index] = time.Time{}
	}
	if !s.seesDoor(h) {
		s.loseTouch(h)
	}
	switch alone := h.door && s.seesNobody(h); {
	case alone:
		h.isolated = h.clock(s.now)
	case !h.isolated.IsZero() && !h.synced.IsZero():
		h.isolated, h.synced = time.Time{}, h.clock(s.now)
	default:
		h.isolated = time.Time{}
	}
}

func (s *simulation) seesNobody(h *simHost) bool {
	return !slices.ContainsFunc(s.hosts, func(o *simHost) bool { return o != h && !h.failed[o.index] })
}

// create stores a new Job on a door, unless the door rejects it.
func (s *simulation) create(door *simHost, spec simSpec) *simJob {
	for k, j := range s.jobs {
		stored := door.jobs[k]
		if j.name == spec.name && !stored.deleted || stored.exists() && stored.finish == nil && j.reboot != "" && spec.reboot != "" {
			return nil
		}
	}
	object := spec.object(types.UID("uid"+strconv.Itoa(len(s.jobs))), door.clock(s.now))
	var members []Candidate
	for i, h := range s.hosts {
		if e := door.roster[i]; e.Number > 0 && (!e.Out || !h.removed) {
			members = append(members, Candidate{Node: h.node, Entry: e.Number, Absent: e.Out || door.failed[i] || h.frozen})
		}
	}
	v := &simVersion{simSpec: spec, generation: 1, hash: uint16(len(s.jobs)), object: object, scope: NewScope(object, members)}
	j := &simJob{simVersion: v, index: len(s.jobs), derived: AsDaemonSet(object)}
	j.waves = daemonset.WavesOf(j.derived)
	s.jobs = append(s.jobs, j)
	door.jobs[j.index].version = v
	s.applyData(door)
	s.note(door, "creates %s: %+v on %v", object.UID, spec, v.scope)
	return j
}

// edit stores a new version of a Job on a door.
func (s *simulation) edit(door *simHost, j *simJob, change func(*simSpec)) {
	stored := &door.jobs[j.index]
	if !stored.exists() || stored.finish != nil {
		return
	}
	v := *stored.version
	change(&v.simSpec)
	if s.sequence++; stored.version.suspend && !v.suspend {
		v.scope.Resumed = door.clock(s.now)
	}
	v.generation, v.hash, v.object = v.generation+1, uint16(j.index+maxSimJobs*s.sequence), v.simSpec.object(j.object.UID, j.object.CreationTimestamp.Time)
	stored.version, door.dirty = &v, true
	s.note(door, "edits %s: %+v", j.object.UID, v.simSpec)
}

func (s *simulation) promote(door *simHost, j *simJob) {
	stored := &door.jobs[j.index]
	if number, ok := (daemonset.Stage{Waves: uint(len(j.waves)), Number: stored.stage}).Promoted(false); ok && stored.exists() {
		stored.stage, door.dirty, j.promoted = number, true, true
		s.note(door, "promotes %s to stage %d", j.object.UID, number)
	}
}

func (s *simulation) delete(door *simHost, j *simJob) {
	if stored := &door.jobs[j.index]; stored.exists() {
		stored.deleted, door.dirty = true, true
		s.note(door, "deletes %s", j.object.UID)
	}
}

// takeOut reaps or removes a host.
func (s *simulation) takeOut(door, h *simHost, forGood bool) {
	door.roster[h.index].Out, door.dirty, h.wasOut, h.removed = true, true, true, h.removed || forGood
	for name := range door.statuses {
		if forGood {
			door.statuses[name][h.index] = nil
		}
	}
	s.note(door, "takes %s out of the roster, for good: %t", h.node.Name, forGood)
}
