package revision

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Each row begins with "v1 c1 p1 t1" on all hosts. door.run explains the steps, and door.describe the revisions.
func TestNext(t *testing.T) {
	const (
		create   = revisionmeta.Create
		replace  = revisionmeta.Replace
		change   = revisionmeta.Change
		undo     = revisionmeta.Undo
		rollback = revisionmeta.Rollback
	)
	for _, c := range []struct {
		name, steps string
		kind        revisionmeta.Kind
		history     string
	}{
		{"the same file again", "v1", create, "v1 c1 p1 t1 Provisional"},
		{"a new image", "v2", change, "v1 c1 p1 t1 Available; v2 c1 p1 t1"},
		{"a new ConfigMap", "c2", change, "v1 c1 p1 t1 Available; v1 c2 p1 t1"},
		{"a new password", "p2", change, "v1 c1 p1 t1 Available; v1 c1 p2 t1"},
		{"a new label on a Secret", "p1", create, "v1 c1 p1 t1"},
		{"a change during a soak", "v2 v3", change, "v1 c1 p1 t1 Available; v2 c1 p1 t1 Unproven; v3 c1 p1 t1"},

		{"a deleted Secret", "-p 9m", create, "v1 c1 p1 t1"},
		{"a deleted optional Secret", "-t 9m", create, "v1 c1 p1 t1"},
		{"a deleted ConfigMap", "-c 10m", create, "v1 c1 p1 t1 Provisional"},
		{"a Secret that stays deleted", "-p 10m", create, "v1 c1 (p1) t1 Provisional"},
		{"a withdrawn Secret", "-p!", create, "v1 c1 (p1) t1 Provisional"},
		{"a withdrawal after a change", "p2 -p!", change, "v1 c1 (p1) t1 Available; v1 c1 (p2) t1"},
		{"the same data after a deletion", "-p 9m p1 10m", create, "v1 c1 p1 t1"},
		{"other data after a deletion", "-p p2", change, "v1 c1 p1 t1 Available; v1 c1 p2 t1"},
		{"other data after a withdrawal", "-p! p2", change, "v1 c1 (p1) t1 Available; v1 c1 p2 t1"},
		{"an old password that pods still use", "p2 10m", change, "v1 c1 p1 t1 Available; v1 c1 p2 t1"},
		{"an old password that no pod uses", "p2 pass 10m", change, "v1 c1 (p1) t1 Available; v1 c1 p2 t1 Provisional"},

		{"a bad image", "v2 fail", rollback, "v2 c1 p1 t1 Failed; v1 c1 p1 t1 Available"},
		{"a bad password after a deletion", "-p p2 fail", rollback, "v1 c1 p2 t1 Failed; v1 c1 p1 t1 Available"},
		{"a bad password after a withdrawal", "-p! p2 fail", change, "v1 c1 (p1) t1 Available; v1 c1 p2 t1"},
		{"two bad changes", "v2 v3 fail", rollback, "v2 c1 p1 t1 Unproven; v3 c1 p1 t1 Failed; v1 c1 p1 t1 Available"},
		{
			"a bad image after a new password", "v2 pass p2 pass 10m v3 fail", rollback,
			"v1 c1 (p1) t1 Available; v2 c1 (p1) t1 Available; v3 c1 p2 t1 Failed; v2 c1 p2 t1 Available",
		},
		{"a write after a rollback", "c2 fail v2", change, "v1 c2 p1 t1 Failed; v1 c1 p1 t1 Available; v2 c1 p1 t1"},
		{"a correction after a rollback", "c2 fail c3", change, "v1 c2 p1 t1 Failed; v1 c1 p1 t1 Available; v1 c3 p1 t1"},

		{"an undo", "c2 pass undo", undo, "v1 c2 p1 t1 Available; v1 c1 p1 t1 Available"},
		{"the old file during a soak", "v2 v1", undo, "v2 c1 p1 t1 Unproven; v1 c1 p1 t1 Available"},
		{"the old file after an update", "v2 pass v1", change, "v2 c1 p1 t1 Available; v1 c1 p1 t1"},
		{
			"an undo with an erased password", "v2 pass p2 pass 10m undo", change,
			"v1 c1 (p1) t1 Available; v2 c1 (p1) t1 Available; v2 c1 p2 t1 Provisional",
		},

		{"replace --force", "delete v1", replace, "v1 c1 p1 t1"},
		{"replace --force with a new image", "delete v2", replace, "v2 c1 p1 t1"},
		{"replace --force during a soak", "v2 delete v2", create, "v2 c1 p1 t1"},
		{"replace --force with the good image during a soak", "v2 delete v1", replace, "v1 c1 p1 t1"},
		{"replace --force with a refused image", "v2 fail delete v2", create, "v2 c1 p1 t1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDoor(t)
			d.run(c.steps)
			if got := d.describeHistory(); got != c.history {
				t.Errorf("the history is\n%s, want\n%s", got, c.history)
			}
			if got := d.history.Update; got.Kind != c.kind || got.To != d.history.Current().Hash() {
				t.Errorf("the update is %+v, want a %s to the current revision", got, c.kind)
			}
		})
	}
}

func TestAnUndoThatNeedsErasedContentsIsRefused(t *testing.T) {
	d := newDoor(t)
	d.run("p2 pass 10m")

	var refusal Refusal
	if err := d.undo(); !errors.As(err, &refusal) || !strings.Contains(err.Error(), "password") {
		t.Errorf("got %v, want a refusal that names the Secret", err)
	}
}

func TestARollbackIsReportedUntilTheChangeIsCorrected(t *testing.T) {
	for steps, want := range map[string]bool{
		"p2 fail":        true,
		"p2 fail p2":     true,
		"p2 fail -p p2":  true,
		"p2 fail -p 10m": true,
		"p2 fail p1":     false,
		"p2 fail p3":     false,
		"p2 fail -p p3":  false,

		"p2 fail -p!":       true,
		"p2 fail -p! p3":    false,
		"p2 fail -p 10m p3": false,
		"v2 fail -p! p3":    true,
	} {
		d := newDoor(t)
		d.run(steps)
		if got := revisionmeta.HasFailed(d.history.DaemonSet); got != want {
			t.Errorf("%s: HasFailed is %t, want %t", steps, got, want)
		}
	}
}

func TestEarlierRevisionsComeFirst(t *testing.T) {
	parse := func(text string) (list []Revision) { // "a1" is revision a with number 1
		for field := range strings.FieldsSeq(text) {
			meta := metav1.ObjectMeta{Labels: map[string]string{appsv1.ControllerRevisionHashLabelKey: field[:1]}}
			list = append(list, parseRevision(&appsv1.ControllerRevision{ObjectMeta: meta, Revision: int64(field[1] - '0')}))
		}
		return list
	}
	for _, c := range []struct{ own, earlier, want string }{
		{"a1", "", "a1"},
		{"c1 d2", "a1 b2", "a1 b2 c3 d4"},
		{"c7", "a1", "a1 c7"},
		{"a1", "a1 b2", "b2 a3"},
	} {
		w := write{Request: Request{Earlier: History{Revisions: parse(c.earlier)}}, revisions: parse(c.own)}
		w.addEarlier()

		var got []string
		for _, r := range w.revisions {
			got = append(got, fmt.Sprint(r.Hash(), r.Object.Revision))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q after %q: got %v, want [%s]", c.own, c.earlier, got, c.want)
		}
	}
}

// Releases up to 1.4.0 have stored no update.
func TestTheUpdateOfAnEarlierReleaseIsDerived(t *testing.T) {
	for _, steps := range []string{"v2", "p2", "v2 fail", "p2 fail", "v2 pass undo", "v2 v1", "v2 pass v1", "v2 fail v3"} {
		d := newDoor(t)
		d.run(steps)
		if got := UpdateOf(d.history.DaemonSet, d.history.Objects(), nil); got != d.history.Update {
			t.Errorf("%s: got %+v, want %+v", steps, got, d.history.Update)
		}
	}
}
