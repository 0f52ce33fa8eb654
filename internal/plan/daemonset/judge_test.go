package daemonset

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// completeCase returns an update that has reached all three hosts.
func completeCase() Case {
	ds := makeDS()
	ds.Generation = 5
	ds.Status = appsv1.DaemonSetStatus{
		ObservedGeneration: 5, DesiredNumberScheduled: 3, UpdatedNumberScheduled: 3, NumberAvailable: 3,
		Conditions: []appsv1.DaemonSetCondition{{Type: ConditionAvailable}, {Type: ConditionBlocked, Status: corev1.ConditionFalse}},
	}
	return Case{DaemonSet: ds, Generation: 5, Tally: Tally{IsUpdated: true}}
}

// caseChange is one way in which a case differs from completeCase.
type caseChange func(*Case)

func updatedPods(n int32) caseChange {
	return func(c *Case) { c.DaemonSet.Status.UpdatedNumberScheduled, c.IsUpdated = n, false }
}

func unavailablePods(n int32) caseChange {
	return func(c *Case) { c.DaemonSet.Status.NumberAvailable, c.DaemonSet.Status.NumberUnavailable = 3-n, n }
}

func blockedBy(reason string) caseChange {
	return func(c *Case) {
		updatedPods(1)(c)
		c.DaemonSet.Status.Conditions[1] = appsv1.DaemonSetCondition{Type: ConditionBlocked, Status: corev1.ConditionTrue, Reason: reason}
	}
}

func awayAs(reason string) caseChange { return func(c *Case) { c.Away = HostsAway{reason, "host-03"} } }

func annotatedWith(key, value string) caseChange {
	return func(c *Case) { metav1.SetMetaDataAnnotation(&c.DaemonSet.ObjectMeta, key, value) }
}

func TestJudge(t *testing.T) {
	type changes = []caseChange
	var (
		noHosts = func(c *Case) {
			s := &c.DaemonSet.Status
			s.DesiredNumberScheduled, s.UpdatedNumberScheduled, s.NumberAvailable = 0, 0, 0
		}
		unobserved  = func(c *Case) { c.DaemonSet.Status.ObservedGeneration, c.IsUpdated = 4, false }
		lacksSecret = func(c *Case) { c.ConfigUnobserved = true }
		soaks       = func(c *Case) { c.AwaitsCanary, c.IsUpdated = true, false }
		podFails    = func(c *Case) { c.Failing = 1 }
		rollsBack   = func(c *Case) { c.RollbackFollows = true }
		undecided   = func(c *Case) { c.Outlook.Undecided = true }
		holdStays   = func(c *Case) { c.HoldStays = true }
		retries     = func(c *Case) { c.IsRetry = true }
		fallback    = func(c *Case) { c.RunsFallback = true }
		onDelete    = func(c *Case) { c.DaemonSet.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType }
		rolledBack  = annotatedWith(revisionmeta.AnnotationFailed, "bad")
		stuck       = blockedBy(reasons.HostStuck)
	)
	for _, row := range []struct {
		name     string
		changes  changes
		state    verdict.State
		fails    bool
		upToDate int32
	}{
		{"all hosts run it", nil, verdict.Complete, false, 3},
		{"no host is selected", changes{noHosts}, verdict.NoHosts, false, 0},
		{"hosts take their turns", changes{updatedPods(1)}, verdict.Progressing, false, 1},
		{"a host lacks the change", changes{unobserved}, verdict.Progressing, false, 3},
		{"a host lacks a Secret", changes{lacksSecret}, verdict.Progressing, false, 3},
		{"all hosts are canaries", changes{soaks}, verdict.Progressing, false, 2},
		{"the registry is down", changes{fallback}, verdict.WaitingForRegistry, false, 0},

		{"a host was off before", changes{updatedPods(2), unavailablePods(1), awayAs(reasons.WillCatchUp)}, verdict.Complete, false, 2},
		{"a host went off later", changes{unavailablePods(1), awayAs(reasons.LostAfterUpdate)}, verdict.Complete, false, 3},
		{"most hosts are off", changes{unavailablePods(2), awayAs(reasons.MostHostsAway)}, verdict.OutOfReach, false, 3},
		{"a pod is down", changes{unavailablePods(1)}, verdict.Degraded, false, 3},
		{"a pod fails", changes{unavailablePods(1), podFails}, verdict.Degraded, false, 2},
		{"most pods are down", changes{unavailablePods(2)}, verdict.Unavailable, false, 3},

		{"a pause", changes{blockedBy(reasons.Paused), annotatedWith(AnnotationPaused, "true")}, verdict.Paused, false, 1},
		{"a pause without an update", changes{annotatedWith(AnnotationPaused, "true")}, verdict.Complete, false, 3},
		{"a held wave", changes{blockedBy(reasons.WaveHeld)}, verdict.Held, false, 1},
		{"a closed window", changes{blockedBy(reasons.WindowClosed)}, verdict.WaitingForWindow, false, 1},
		{"a retry in a closed window", changes{blockedBy(reasons.WindowClosed), retries}, verdict.WaitingForWindow, true, 1},
		{"OnDelete", changes{updatedPods(1), onDelete}, verdict.WaitingForDelete, false, 1},

		{"a lost host", changes{blockedBy(reasons.HostLost)}, verdict.Blocked, false, 1},
		{"a new anomaly", changes{blockedBy(reasons.AnomalyHeld)}, verdict.Blocked, false, 1},
		{"a lasting anomaly", changes{blockedBy(reasons.AnomalyHeld), holdStays}, verdict.Blocked, true, 1},
		{"a wave without hosts", changes{blockedBy(reasons.WaveStuck)}, verdict.Blocked, true, 1},
		{"a removal of most pods", changes{blockedBy(reasons.RemovalHeld)}, verdict.Blocked, true, 1},

		{"a stuck host", changes{stuck}, verdict.Halted, true, 1},
		{"a failed check", changes{blockedBy(reasons.CheckFailed)}, verdict.Halted, true, 1},
		{"a stuck host before its rollback", changes{stuck, rollsBack}, verdict.Halted, false, 1},
		{"a stuck host in what may be an outage", changes{stuck, undecided}, verdict.Halted, false, 1},
		{"a stuck host of the previous change", changes{stuck, unobserved}, verdict.Progressing, false, 1},
		{"a rollback that is under way", changes{updatedPods(2), rolledBack}, verdict.RolledBack, true, 0},
		{"a rollback that is done", changes{rolledBack}, verdict.RolledBack, true, 0},
		{"a rollback without hosts", changes{noHosts, rolledBack}, verdict.RolledBack, true, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := completeCase()
			for _, change := range row.changes {
				change(&c)
			}

			j := Judge(c)
			if j.Verdict.State != row.state || j.Verdict.Fails() != row.fails || j.UpToDate != row.upToDate {
				t.Errorf("got %+v with %d pods up to date, want %s with %d; fails: %t", j.Verdict, j.UpToDate, row.state, row.upToDate, row.fails)
			}
			if fault := checkJudgment(j); fault != "" {
				t.Error(fault)
			}
		})
	}
}

func TestWhichPodsCountAsFailing(t *testing.T) {
	helm := map[string]string{"meta.helm.sh/release-name": "web"}
	for _, c := range []struct {
		name        string
		annotations map[string]string
		change      func(*Status)
		want        int32
	}{
		{"available", helm, func(s *Status) { s.Available = true }, 0},
		{"starting", nil, func(*Status) {}, 0},
		{"starting, which Helm 3 would accept", helm, func(*Status) {}, 1},
		{"stuck", nil, func(s *Status) { s.Stuck = true }, 1},
		{"stuck with the old pod", nil, func(s *Status) { s.Stuck, s.Updated = true, false }, 0},
		{"unreachable after its turn", helm, func(s *Status) { s.Silent = "unreachable" }, 0},
		{"unreachable in its turn", helm, func(s *Status) { s.Silent, s.Updating = "unreachable", true }, 1},
	} {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Annotations: c.annotations}}
		s := Status{Placed: true, HasPod: true, Updated: true}
		c.change(&s)
		if got := countFailing(ds, []Status{s}); got != c.want {
			t.Errorf("%s: %d pods are failing, want %d", c.name, got, c.want)
		}
	}
}

func TestAllClientsGetTheVerdictOfJudge(t *testing.T) {
	seen := map[verdict.State]bool{}
	for seed := range uint64(5000) {
		j := Judge(drawCase(rand.New(rand.NewPCG(seed, 0))))
		seen[j.Verdict.State] = true
		if fault := checkJudgment(j); fault != "" {
			t.Fatalf("seed %d: %s\n%+v\n%+v", seed, fault, j.Tally, j.Status(Display{}))
		}
	}
	if len(seen) < 13 {
		t.Errorf("the cases have only the states %v", seen)
	}
}

// checkJudgment returns how the status that clients see contradicts a verdict; "" if it does not.
func checkJudgment(j Judgment) (fault string) {
	shown := j.DaemonSet.DeepCopy()
	shown.Status = j.Status(Display{})
	if j.RunsFallback { // the agent adds these two conditions
		setCondition(&shown.Status, reasons.ImagesResolved, corev1.ConditionFalse, reasons.FallbackImage, "", t0)
	}
	if j.IsRetry {
		setCondition(&shown.Status, failure.ConditionFailed, corev1.ConditionFalse, reasons.Retrying, "", t0)
	}
	s, v := shown.Status, j.Verdict

	// This is the rule of kubectl rollout status, which reads no condition.
	looksComplete := s.ObservedGeneration >= shown.Generation &&
		s.UpdatedNumberScheduled >= s.DesiredNumberScheduled && s.NumberAvailable >= s.DesiredNumberScheduled

	switch read := verdict.Of(shown); {
	case read != v:
		return fmt.Sprintf("clients read %+v instead of %+v", read, v)
	case looksComplete && !v.IsComplete() && s.DesiredNumberScheduled > 0:
		return fmt.Sprintf("kubectl reports success for %+v", v)
	case looksComplete && v.State == verdict.RolledBack:
		return "kubectl reports success for a rollback"
	case !looksComplete && v.IsCompleteEverywhere():
		return "kubectl waits for a complete update"
	case v.Fails() && v.State == verdict.Halted && j.RollbackFollows:
		return "a client fails before the rollback"
	case v.Fails() && (v.IsComplete() || v.AwaitsGate()):
		return fmt.Sprintf("%+v both fails and succeeds", v)
	}
	return ""
}

// drawCase sums the statuses of up to three hosts, and adds the facts that the agent would add.
func drawCase(random *rand.Rand) Case {
	chance := func(percent int) bool { return random.IntN(100) < percent }
	ds := makeDS()
	ds.Generation = 2
	for _, annotation := range []string{protect.Annotation, AnnotationPaused, revisionmeta.AnnotationFailed} {
		if chance(15) {
			metav1.SetMetaDataAnnotation(&ds.ObjectMeta, annotation, "true")
		}
	}
	if chance(10) {
		ds.Spec.UpdateStrategy = appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType}
	}

	course := WaveProgress{Update: revisionmeta.Update{Kind: revisionmeta.Change}}
	course.Window.Closed = chance(10)
	if protect.IsOn(ds.Annotations) || chance(20) {
		course.Waves = []Wave{{Selector: "canary", Hold: chance(50)}, {}}
		course.Stage = Stage{Waves: 2, Number: random.UintN(4)}
		course.Stage.Failed = course.Stage.Number == 1 && chance(15)
	}

	statuses := make([]Status, 1+random.IntN(3))
	for i := range statuses {
		statuses[i] = drawHostInUpdate(chance, fmt.Sprint("host-", i))
	}

	c := Case{DaemonSet: ds, Generation: 2, IsRetry: chance(20), RunsFallback: chance(10)}
	ds.Status, c.Tally = Sum(ds, statuses, Rest{Course: course})
	c.ConfigUnobserved, c.RollbackFollows, c.HoldStays = chance(5), chance(30), chance(50)

	isSilent := func(s Status) bool { return s.Silent != "" && s.Placed }
	isBusy := func(s Status) bool { return s.Updating || (s.Silent == "" && s.Placed && (!s.Updated || !s.Available)) }
	if c.blocker() == "" && slices.ContainsFunc(statuses, isSilent) && !slices.ContainsFunc(statuses, isBusy) {
		c.Away = HostsAway{reasons.WillCatchUp, "a host"}
		if ds.Status.NumberAvailable < ds.Status.NumberUnavailable {
			c.Away.Reason = reasons.MostHostsAway
		}
	}
	return c
}

func drawHostInUpdate(chance func(percent int) bool, host string) Status {
	s := Status{Node: host, Generation: 2, Placed: chance(90), Revision: revA}
	s.HasPod = s.Placed
	s.Available = s.HasPod && chance(85)
	s.Ready = s.Available

	if s.HasPod && chance(70) {
		s.Revision, s.Updated = revB, true
		s.Updating = !s.Available && chance(60)
		s.Stuck = s.Updating && chance(50)
	} else if s.HasPod && chance(50) {
		s.Aside, s.Code = true, CodeWave
	}
	if chance(15) {
		s.Silent = "unreachable"
	}
	if chance(8) {
		s.Generation, s.Unheard, s.Late = 1, true, chance(50)
	}
	return s
}
