package daemonset

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/spec/protect"
)

var phaseNames = map[phase]string{
	phaseIdle: "Idle", phaseReplacing: "Replacing", phaseStarting: "Starting", phaseSoaking: "Soaking", phaseWatched: "Watched",
	phaseResuming: "Resuming", phaseRestoring: "Restoring", phaseRestored: "Restored",
}

// phase returns the phase that the host's next plan begins in.
func (u *updater) phase() phase {
	s := situation{view: u.view, self: Self{Node: makeNode(nil)}, now: u.now, pods: oldestFirst(u.o.Pods)}
	a := attempt{situation: &s, m: &u.o.Memory}
	return a.phase()
}

// The following functions return a canary in some phase. The soak time and the progress deadline are ten minutes.

// idleHost has the old pod, in a fleet without waves, and has not planned yet.
func idleHost(t *testing.T) *canary {
	return &canary{updater: newUpdater(t, makeDS(), "host-02", "host-03"), started: t0}
}

// replacingHost has stopped its old pod, which has exited.
func replacingHost(change ...func(*updater)) func(*testing.T) *canary {
	return func(t *testing.T) *canary {
		c := idleHost(t)
		for _, apply := range change {
			apply(c.updater)
		}
		c.expect("", takeDown)
		c.o.Pods, c.o.Warm = nil, nil
		return c
	}
}

func startingCanary(annotations map[string]string, change ...func(*updater)) func(*testing.T) *canary {
	return func(t *testing.T) *canary {
		return newCanary(t, annotations, change...)
	}
}

// then returns a canary to which more has happened.
func then(origin func(*testing.T) *canary, events ...func(*canary)) func(*testing.T) *canary {
	return func(t *testing.T) *canary {
		c := origin(t)
		inOrder(events...)(c)
		return c
	}
}

func inOrder(events ...func(*canary)) func(*canary) {
	return func(c *canary) {
		for _, event := range events {
			event(c)
		}
	}
}

func timePasses(d time.Duration) func(*canary) { return func(c *canary) { c.wait(d) } }

func isReadyFor(d time.Duration) func(*canary) { return func(c *canary) { c.readyFor(d) } }

func crashes(times int) func(*canary) {
	return func(c *canary) {
		for range times {
			c.wait(time.Second)
			c.exit(1)
			c.wait(time.Second)
		}
	}
}

func getsNewPod(c *canary) {
	c.expect("", "create bbbb SuccessfulCreate")
	c.newPod()
}

func losesReadiness(c *canary) { c.loseReadiness() }

func losesPod(c *canary) { c.o.Pods = nil }

func getsNextRevision(c *canary) {
	c.view.Revision = "cccc"
	c.o.Warm = []Warm{{UID: "warm", Revision: c.view.Revision, Prepared: true}}
	c.write(nil)
}

func updateEnds(c *canary) {
	c.view.Common.Stage.Number = stageOpening(c.view.Common.Stage.Waves)
	for node := range c.view.Others {
		c.hear(node, done)
	}
}

func contactReturnsAfter(d time.Duration) func(*canary) {
	return func(c *canary) {
		c.o.Pods = []Pod{makePod(3, revA, readySince(c.now))}
		c.now = c.now.Add(d)
		c.view.Contact = c.now
	}
}

// staysInContactFor is isReadyFor for a canary that other hosts reach meanwhile.
func staysInContactFor(d time.Duration) func(*canary) {
	return func(c *canary) {
		for range d / (10 * time.Second) {
			c.view.Contact = c.now
			c.readyFor(10 * time.Second)
		}
	}
}

// takesTurnAgain replaces the restored pod of a canary whose contact has returned.
func takesTurnAgain(c *canary) {
	c.plan()
	c.o.Pods, c.o.Warm = nil, nil
	getsNewPod(c)
}

func asRollback(u *updater) { u.view.Update = rollbackFrom(revA) }

// withProtection adds the defaults of a protected fleet, as a door does.
func withProtection(u *updater) {
	ds := u.view.DaemonSet
	fleet := protect.OfConfigMap(map[string]string{protect.Name(protect.Annotation): "true"})
	protect.Copy{Values: fleet.For(ds.Annotations)}.Store(&ds.ObjectMeta)
}

func withContact(u *updater) { u.view.Contact = u.now }

func withOldPodDown(u *updater) { u.o.Pods[0].Ready = false }

// TestPhases has the table "The phases of an attempt" of docs/design/rollouts.md. halts is whether the host then halts the update.
func TestPhases(t *testing.T) {
	var (
		limited   = map[string]string{protect.MaxRestarts: "2"}
		starting  = startingCanary(nil)
		wasDown   = startingCanary(limited, withOldPodDown)
		soaking   = then(starting, isReadyFor(time.Minute))
		watched   = then(starting, isReadyFor(11*time.Minute))
		failedPod = then(soaking, crashes(1), isReadyFor(time.Minute), crashes(1))
		resuming  = then(soaking, (*canary).reboot)
		guarded   = startingCanary(nil, withProtection, withContact)
		shortSoak = startingCanary(map[string]string{protect.WaveSoak: "2m"}, withProtection, withContact)
		restoring = then(guarded, isReadyFor(11*time.Minute))
		restored  = then(replacingHost(withProtection, asRollback), getsNewPod)
		joined    = then(idleHost, func(c *canary) { c.o.Pods, c.o.Warm = []Pod{makePod(2, revB, ready)}, nil })
		updated   = then(watched, updateEnds, timePasses(time.Second))

		watchedWithContact = then(shortSoak, staysInContactFor(3*time.Minute))
		secondTry          = then(restoring, contactReturnsAfter(3*time.Minute), takesTurnAgain, staysInContactFor(time.Minute))

		crashesTwice = inOrder(crashes(1), isReadyFor(time.Minute), crashes(1))
		deadline     = timePasses(11 * time.Minute)
		relabel      = inOrder(getsNextRevision, func(c *canary) { c.pod().Revision, c.pod().Kept = c.view.Revision, true })
		keepRevision = func(c *canary) { c.write(nil) }
		pause        = func(c *canary) { c.write(map[string]string{AnnotationPaused: "true"}) }
		runsOnAPeer  = func(c *canary) { c.hear("host-02", done) }
	)
	for _, row := range []struct {
		from   phase
		origin func(*testing.T) *canary
		name   string
		event  func(*canary)
		next   phase
		halts  bool
	}{
		{phaseIdle, idleHost, "the host takes its turn", inOrder(), phaseReplacing, false},
		{phaseIdle, idleHost, "a missing pod is created", inOrder(losesPod, getsNewPod), phaseStarting, false},
		{phaseIdle, updated, "the pod crashes after the update", crashes(9), phaseIdle, false},
		{phaseIdle, joined, "the pod crashes during the update", crashes(1), phaseStarting, false},
		{phaseIdle, then(soaking, func(c *canary) { c.o.Memory = Memory{} }), "the pod of an open wave has no watch", losesReadiness, phaseStarting, false},

		{phaseReplacing, replacingHost(), "the pod is created", getsNewPod, phaseStarting, false},
		{phaseReplacing, replacingHost(asRollback), "a rollback creates the pod", getsNewPod, phaseStarting, false},
		{phaseReplacing, replacingHost(withProtection, asRollback), "a protected rollback creates the pod", getsNewPod, phaseRestored, false},
		{phaseReplacing, replacingHost(), "the deadline passes", deadline, phaseReplacing, true},

		{phaseStarting, starting, "the pod is available", isReadyFor(5 * time.Second), phaseSoaking, false},
		{phaseStarting, then(replacingHost(), getsNewPod), "the pod is available without a soak time", isReadyFor(5 * time.Second), phaseWatched, false},
		{phaseStarting, then(replacingHost(asRollback), getsNewPod), "the pod of a rollback is available", isReadyFor(time.Minute), phaseIdle, false},
		{phaseStarting, starting, "the pod crashes without a limit", crashes(9), phaseStarting, false},
		{phaseStarting, guarded, "a protected pod crashes five times", crashes(5), phaseStarting, false},
		{phaseStarting, guarded, "a protected pod crashes six times", crashes(6), phaseStarting, true},
		{phaseStarting, startingCanary(limited), "the pod exceeds a limit that is set", crashes(3), phaseStarting, true},
		{phaseStarting, starting, "the deadline passes", deadline, phaseStarting, true},
		{phaseStarting, then(starting, deadline), "a stuck pod is available", isReadyFor(time.Minute), phaseSoaking, false},
		{phaseStarting, wasDown, "the old pod was down, and the pod exceeds the limit", crashes(3), phaseStarting, false},
		{phaseStarting, wasDown, "the old pod was down, and the deadline passes", deadline, phaseStarting, true},
		{phaseStarting, wasDown, "the old pod was down, and the revision runs elsewhere", inOrder(runsOnAPeer, deadline), phaseStarting, false},
		{phaseStarting, then(starting, timePasses(9*time.Minute)), "the host reboots", inOrder((*canary).reboot, timePasses(9*time.Minute)), phaseStarting, false},
		{phaseStarting, then(starting, timePasses(9*time.Minute)), "a write keeps the revision", inOrder(keepRevision, timePasses(2*time.Minute)), phaseStarting, true},
		{phaseStarting, starting, "the deadline passes during a pause", inOrder(pause, deadline), phaseStarting, false},
		{phaseStarting, starting, "another revision arrives", getsNextRevision, phaseReplacing, false},
		{phaseStarting, guarded, "the canary has no contact", deadline, phaseRestoring, false},

		{phaseSoaking, soaking, "the soak time passes", isReadyFor(10 * time.Minute), phaseWatched, false},
		{phaseSoaking, soaking, "the pod crashes once", inOrder(crashes(1), isReadyFor(10*time.Minute-5*time.Second)), phaseSoaking, false},
		{phaseSoaking, soaking, "the pod crashes twice", crashesTwice, phaseSoaking, true},
		{phaseSoaking, soaking, "the pod crashes twice, six minutes apart", inOrder(crashes(1), isReadyFor(6*time.Minute), crashes(1)), phaseSoaking, false},
		{phaseSoaking, soaking, "the pod is not ready for the deadline", inOrder(crashes(1), deadline), phaseSoaking, true},
		{phaseSoaking, failedPod, "a failed pod recovers", isReadyFor(3 * time.Minute), phaseSoaking, false},
		{phaseSoaking, soaking, "the host reboots", (*canary).reboot, phaseResuming, false},
		{phaseSoaking, soaking, "the pod is recreated", inOrder(losesPod, getsNewPod), phaseResuming, false},
		{phaseSoaking, soaking, "the agent restarts", (*canary).restartAgent, phaseSoaking, false},
		{phaseSoaking, soaking, "a write keeps the revision", keepRevision, phaseSoaking, false},
		{phaseSoaking, soaking, "the pod is relabeled", relabel, phaseIdle, false},
		{phaseSoaking, failedPod, "a failed pod is relabeled", relabel, phaseSoaking, true},
		{phaseSoaking, soaking, "another revision arrives", getsNextRevision, phaseReplacing, false},
		{phaseSoaking, then(guarded, isReadyFor(time.Minute)), "the canary has no contact", deadline, phaseRestoring, false},
		{phaseSoaking, secondTry, "the canary loses its contact again", deadline, phaseRestoring, true},

		{phaseWatched, watched, "the pod crashes once", inOrder(crashes(1), isReadyFor(time.Minute)), phaseWatched, false},
		{phaseWatched, watched, "the pod crashes twice", crashesTwice, phaseWatched, true},
		{phaseWatched, watched, "the host reboots", (*canary).reboot, phaseResuming, false},
		{phaseWatched, watched, "the watch time passes during the update", isReadyFor(time.Hour), phaseWatched, false},
		{phaseWatched, watched, "the update ends", updateEnds, phaseIdle, false},
		{phaseWatched, watchedWithContact, "the canary has no contact", deadline, phaseRestoring, false},

		{phaseResuming, resuming, "the pod crashes", crashes(9), phaseResuming, false},
		{phaseResuming, resuming, "the pod has been ready for ten seconds", isReadyFor(12 * time.Second), phaseSoaking, false},
		{phaseResuming, then(watched, (*canary).reboot), "a pod that has passed is ready", isReadyFor(12 * time.Second), phaseWatched, false},
		{phaseResuming, resuming, "the deadline passes", deadline, phaseResuming, true},

		{phaseRestoring, restoring, "the contact returns soon", contactReturnsAfter(time.Minute), phaseRestoring, true},
		{phaseRestoring, restoring, "the contact returns late", contactReturnsAfter(3 * time.Minute), phaseIdle, false},

		{phaseRestored, then(restored, isReadyFor(time.Minute)), "the pod keeps crashing", crashes(9), phaseRestored, false},
		{phaseRestored, restored, "the watch time passes", isReadyFor(11 * time.Minute), phaseIdle, false},
	} {
		t.Run(phaseNames[row.from]+"/"+row.name, func(t *testing.T) {
			c := row.origin(t)
			if got := c.phase(); got != row.from {
				t.Fatalf("the story begins in %s", phaseNames[got])
			}
			row.event(c)
			status := c.plan().Status
			if got := c.phase(); got != row.next || status.Stuck != row.halts {
				t.Errorf("%s, halts %t; want %s, halts %t. The status is: %s", phaseNames[got], status.Stuck, phaseNames[row.next], row.halts, status.Reason)
			}
		})
	}
}
