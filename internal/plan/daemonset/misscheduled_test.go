package daemonset

import (
	"reflect"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// revAncient is older than revA.
const revAncient = "ancient"

// misscheduledPods are the statuses of a tainted host, including those that only earlier releases send.
var misscheduledPods = map[string]Status{
	"an ancient pod":        {Revision: revAncient, Ready: true, Available: true},
	"an ancient pod, down":  {Revision: revAncient},
	"an old pod":            {Revision: revA, Ready: true, Available: true},
	"an old pod that fails": {Revision: revA, Unstable: true, Verdict: verdictFailed},
	"a new pod":             {Revision: revB, Updated: true, Ready: true, Available: true},
	"a new pod that fails":  {Revision: revB, Updated: true, Stuck: true, Verdict: verdictFailed},
	"a relabeled pod":       {Revision: revB, Updated: true, Kept: true, Ready: true, Available: true},
	"old Secrets":           {Revision: revB, Ready: true, Available: true},
}

// onTaintedHost completes the status of host-04.
func onTaintedHost(s Status, v *View) Status {
	s.Node, s.HasPod, s.Code = "host-04", s.Revision != "", CodeTaint
	s.View, s.Tag, s.Generation = v.Digest, v.Common.Version().Tag, 1
	return s
}

// historyOf returns revisions from pairs of a hash and an outcome.
func historyOf(pairs ...string) (history []*appsv1.ControllerRevision) {
	for i := 0; i < len(pairs); i += 2 {
		r := &appsv1.ControllerRevision{Revision: int64(len(history) + 1)}
		r.Name, r.Labels = pairs[i], map[string]string{appsv1.ControllerRevisionHashLabelKey: pairs[i]}
		r.Annotations = map[string]string{revisionmeta.AnnotationOutcome: pairs[i+1]}
		history = append(history, r)
	}
	return history
}

// newInWaves is host-01 in the last wave, beside the canary host-02, host-03 and host-04. All have acknowledged the stage.
func newInWaves(t *testing.T, stage uint) *updater {
	u := newUpdater(t, makeDS(withRollback), "host-02", "host-03", "host-04")
	u.view.DaemonSet.Annotations[protect.Waves], u.view.DaemonSet.Annotations[protect.WaveSoak] = "canary", "1m"
	u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 2, Number: stage}
	u.view.Earlier, u.view.Fallback, u.view.Digest = []string{revAncient, revA}, revA, u.view.Common.Digest()
	for node, wave := range map[string]uint{"host-02": 1, "host-03": 2, "host-04": 2} {
		u.hear(node, func(w *PeerStatus) {
			w.Wave, w.Status.View, w.Status.Tag = wave, u.view.Digest, u.view.Common.Version().Tag
			w.Status.Aside = !u.view.Common.Stage.isOpen(wave)
		})
	}
	return u
}

func notSelected(w *PeerStatus) {
	w.Status = Status{Node: w.Status.Node, View: w.Status.View, Tag: w.Status.Tag, Generation: 1}
}

// Whatever a tainted host runs, the other hosts decide as if it had no pod.
func TestAMisscheduledPodChangesNoDecision(t *testing.T) {
	lastWaveIsEmpty := func(u *updater) { u.hear("host-03", notSelected) }
	situations := map[string]func(*updater){
		"the update waits":    func(*updater) {},
		"the canary has done": func(u *updater) { u.hear("host-02", done) },
		"the pod is missing":  func(u *updater) { lastWaveIsEmpty(u); u.hear("host-02", done); u.o.Pods = nil },
		"the pod is missing in a closed window": func(u *updater) {
			u.view.Window.Closed, u.o.Pods = true, nil
		},
		"the pod is missing after the update": func(u *updater) {
			lastWaveIsEmpty(u)
			u.hear("host-02", done)
			u.o.Pods, u.o.Memory.Last = nil, revB
		},
		"all pods are updated": func(u *updater) {
			lastWaveIsEmpty(u)
			u.hear("host-02", done)
			u.o.Pods = []Pod{makePod(1, revB, ready)}
		},
		"a rollback":               func(u *updater) { u.view.Update = rollbackFrom(revA) },
		"there is no other canary": func(u *updater) { u.hear("host-02", notSelected) },
		"the new pod does not start": func(u *updater) {
			u.o.Pods, u.o.Memory = []Pod{makePod(1, revB)}, Memory{Since: t0.Add(-time.Hour), Revision: revB, Broken: true, HadPod: true}
		},
	}
	type outcome struct {
		Actions                  []string
		Stage                    uint
		Rollback, Untried, Stuck bool
		Halted                   string
		Deadline                 time.Time
		Code                     Code
	}
	decide := func(situation func(*updater), stage, wave uint, tainted Status) outcome {
		u := newInWaves(t, stage)
		situation(u)
		u.view.Others["host-04"] = PeerStatus{Told: true, Wave: wave, Status: onTaintedHost(tainted, &u.view)}
		d := u.plan()
		return outcome{said(d), d.Stage, d.Rollback, d.Untried, d.Status.Stuck, d.Memory.Halted, d.Memory.Since, d.Status.Code}
	}
	for name, situation := range situations {
		for pod, status := range misscheduledPods {
			for n := range uint(8) {
				stage, wave := n/2, n%2+1
				got, want := decide(situation, stage, wave, status), decide(situation, stage, wave, Status{})
				if !reflect.DeepEqual(got, want) {
					t.Errorf("%s at stage %d, beside %s in wave %d: got %+v, want %+v", name, stage, pod, wave, got, want)
				}
			}
		}
	}
}

func TestAMisscheduledPodChangesNoOutcome(t *testing.T) {
	ds, v := makeDS(withRollback), viewOf(makeDS())
	history := historyOf(revAncient, revisionmeta.OutcomeAvailable, revA, revisionmeta.OutcomeAvailable, revB, "")
	judge := func(statuses []Status, stage Stage) []any {
		good := revisionmeta.LastGood(withLateOutcomes(history, statuses))
		return []any{OutcomeOf(ds, revB, "", statuses, stage), good.Name, reliesOnPrevious(ds, statuses), sumOf(ds, statuses).Conditions[2].Reason}
	}
	for _, statuses := range [][]Status{became(well), became(badly), became(midway), became(badly)[:1]} {
		for _, stage := range []Stage{{}, {Waves: 2, Number: 1}, {Waves: 2, Number: 1, Failed: true}} {
			want := judge(append([]Status{onTaintedHost(Status{}, &v)}, statuses...), stage)
			for pod, status := range misscheduledPods {
				if got := judge(append([]Status{onTaintedHost(status, &v)}, statuses...), stage); !reflect.DeepEqual(got, want) {
					t.Errorf("beside %s at %+v: got %v, want %v", pod, stage, got, want)
				}
			}
		}
	}
}

// A host that was tainted or unreachable during an update is placed again, and still has its pod.
func TestNoHostStartsARevisionBeforeTheLastGoodOne(t *testing.T) {
	ancient := tells(func(s *Status) { s.Revision = revAncient })
	for name, change := range map[string]func(*updater){
		"other hosts have missed the update": func(u *updater) { u.hear("host-03", ancient); u.hear("host-04", ancient) },
		"this host has missed the update": func(u *updater) {
			u.hear("host-03", notSelected)
			u.hear("host-04", notSelected)
			u.o.Memory.Last = revAncient
		},
	} {
		u := newInWaves(t, 1)
		u.view.History, u.o.Pods = historyOf(revAncient, revisionmeta.OutcomeAvailable, revA, revisionmeta.OutcomeAvailable, revB, ""), nil
		u.hear("host-02", done)
		change(u)
		if got := created(u.plan()); got != revA {
			t.Errorf("%s: it creates %q", name, got)
		}
	}
}

// Hosts of earlier releases expect the acknowledgment of a new roster for as long as any host has an old pod.
func TestHostsAcknowledgeViewsBesideAMisscheduledPod(t *testing.T) {
	tainted := PeerStatus{Told: true, Status: Status{HasPod: true, Revision: revA}}
	turn := Turn{Peers: map[string]Peer{"host-02": tainted.Peer(revB)}}
	if !turn.Rule(SelfState{Placed: true}, Memory{}, AckedViews{}).Pending {
		t.Error("the hosts stop acknowledging changes of the roster")
	}
}

func TestAHostThatIsTaintedInItsTurnFailsNoRevision(t *testing.T) {
	for _, pods := range [][]Pod{{makePod(2, revB)}, {makePod(1, revA, ready), makePod(2, revB)}} {
		u := newUpdater(t, makeDS(withRollback), "host-02")
		if len(pods) > 1 {
			surging(u.view.DaemonSet)
		}
		u.o.Pods, u.o.Memory = pods, Memory{Updating: true, Since: t0, Revision: revB, HadPod: true}
		self := Self{Node: makeNode(nil, taint(corev1.TaintEffectNoSchedule))}
		if d := Plan(u.view, self, u.o, t0); !d.Status.Updating {
			t.Errorf("with %d pods, the turn has ended before its deadline", len(pods))
		}
		d := Plan(u.view, self, u.o, t0.Add(defaultDeadline))
		if d.Status.Updating || d.Status.Stuck || d.Rollback {
			t.Errorf("with %d pods: rollback %t, %+v", len(pods), d.Rollback, d.Status)
		}
	}
}
