package revision

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

const (
	walks        = 100
	stepsPerWalk = 14
)

// These are the steps of door.run from which a walk is drawn.
const (
	changes   = "v1 v2 v3 c1 c2 p1 p2 p3 t1 t2 pass pass pass fail fail undo"
	deletions = "-c -p -p -t -p! -t! 9m 10m"
)

func drawWalk(seed uint64, choices string) (steps []string) {
	random := rand.New(rand.NewPCG(seed, 0))
	all := strings.Fields(choices)
	for range stepsPerWalk {
		steps = append(steps, all[random.IntN(len(all))])
	}
	return steps
}

// forEachStep calls check after each step of many walks, with the history before the step. A failure shows the steps.
func forEachStep(t *testing.T, check func(d *door, step string, before History) (fault string)) {
	for seed := range uint64(walks) {
		d := newDoor(t)
		steps := drawWalk(seed, changes+" "+deletions)
		for i, step := range steps {
			before := d.history
			d.run(step)
			if fault := check(d, step, before); fault != "" {
				t.Fatalf("%s after %q; the history is %s", fault, strings.Join(steps[:i+1], " "), d.describeHistory())
			}
		}
	}
}

func TestAStoredRevisionNeverChanges(t *testing.T) {
	forEachStep(t, func(d *door, _ string, before History) string {
		for _, old := range before.Revisions {
			i := indexOf(d.history.Revisions, old.Hash())
			if i < 0 {
				continue
			}

			r := d.history.Revisions[i]
			if !bytes.Equal(r.Object.Data.Raw, old.Object.Data.Raw) {
				return "a template has changed"
			}
			for entry, id := range old.Contents {
				if r.Contents[entry] != id {
					return "the ID of " + entry + " has changed"
				}
			}
		}
		return ""
	})
}

func TestNoDeletionOrErasureBeginsAnUpdate(t *testing.T) {
	forEachStep(t, func(d *door, step string, before History) string {
		isDeletion := strings.Contains(" "+deletions+" ", " "+step+" ")
		if isDeletion && (d.history.Update != before.Update || d.history.Current().Hash() != before.Current().Hash()) {
			return "an update has begun"
		}
		return ""
	})
}

func TestAWithdrawnSecretLeavesAllRevisions(t *testing.T) {
	forEachStep(t, func(d *door, step string, _ History) string {
		if step == "-p!" && d.keeps(password) {
			return "a password is kept"
		}
		return ""
	})
}

func TestEachWriteLeavesNothingToFollow(t *testing.T) {
	forEachStep(t, func(d *door, _ string, _ History) string {
		if IsOutdated(d.history, &d.store) {
			return "the DaemonSet is outdated"
		}
		return ""
	})
}

func TestNextChangesNoArgument(t *testing.T) {
	forEachStep(t, func(d *door, _ string, _ History) string {
		before := encode(t, d.history)
		for _, intent := range []Intent{Apply, Undo, Follow, Rollback, Restore} {
			copied := *d
			_ = copied.write(Request{Intent: intent, DaemonSet: d.history.DaemonSet, Erase: d.history.ContentsOf(password)}) // may be refused
		}
		if encode(t, d.history) != before {
			return "the stored history has changed"
		}
		return ""
	})
}

func encode(t *testing.T, h History) string {
	data, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestDeleteAndCreateEqualsApply(t *testing.T) {
	for seed := range uint64(walks) {
		applied, recreated := newDoor(t), newDoor(t)
		steps := drawWalk(seed, changes)
		for i, step := range steps {
			applied.run(step)
			if isSecret := len(step) == 2 && (step[0] == 'p' || step[0] == 't'); isSecret {
				recreated.run("-" + step[:1])
			}
			recreated.run(step)

			a, b := applied.history, recreated.history
			isEqual := applied.describeHistory() == recreated.describeHistory() && a.Update == b.Update &&
				maps.Equal(a.DaemonSet.Annotations, b.DaemonSet.Annotations)
			if !isEqual {
				t.Fatalf("after %q:\napply:             %s, %+v, %v\ndelete and create: %s, %+v, %v", strings.Join(steps[:i+1], " "),
					applied.describeHistory(), a.Update, a.DaemonSet.Annotations, recreated.describeHistory(), b.Update, b.DaemonSet.Annotations)
			}
		}
	}
}

func TestRestoringACompleteUpdateBeginsNoUpdate(t *testing.T) {
	forEachStep(t, func(d *door, _ string, _ History) string {
		for _, stored := range []*revisionmeta.Update{&d.history.Update, nil} { // a backup of 1.4.0 has no update
			backup := Parse(d.history.DaemonSet, d.history.Objects(), stored)
			facts := Facts{Now: d.now, Objects: &d.store, Progress: Progress{HasCompleted: true}}
			restored, err := Next(backup, Request{Intent: Restore, DaemonSet: backup.DaemonSet}, facts)

			switch {
			case err != nil:
				return err.Error()
			case d.describe(restored.Current()) != d.describe(backup.Current()), IsOutdated(restored.History, &d.store):
				return "the restored DaemonSet runs " + d.describe(restored.Current())
			case daemonset.Fallback(restored.Objects()) != backup.Current().Hash():
				return "a host that waits would get an earlier revision"
			case daemonset.HasCanary(restored.DaemonSet, restored.Update) && restored.Current().Outcome != revisionmeta.OutcomeAvailable:
				return "the restored DaemonSet needs a canary"
			}
		}
		return ""
	})
}

func TestRestoringAnUnfinishedUpdateKeepsItsCanary(t *testing.T) {
	d := newDoor(t)
	d.run("v2")

	restored, err := Next(d.history, Request{Intent: Restore, DaemonSet: d.history.DaemonSet}, Facts{Now: d.now, Objects: &d.store})
	if err != nil {
		t.Fatal(err)
	}
	if restored.Update != d.history.Update || restored.Current().Outcome != "" {
		t.Errorf("the update is %+v and its outcome %q, want the change without an outcome", restored.Update, restored.Current().Outcome)
	}
}
