package objects

import (
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

func TestStage(t *testing.T) {
	first, other := NewPlan("uid", "5d8f", "", "canary"), NewPlan("uid", "77c4", "", "canary")
	view := daemonset.Common{Generation: 7, Hash: [32]byte{1}}
	later := daemonset.Common{Generation: 8, Hash: [32]byte{0}}
	write := func(c daemonset.Common, plan Plan, number uint, stored Stage) Stage {
		t.Helper()
		s, ok := NewStage(c, plan, number, stored)
		if !ok || cluster.Version(s).Compare(cluster.Version(stored)) <= 0 {
			t.Fatalf("stage %d does not take the place of %x", number, stored.Hash)
		}
		return s
	}
	one := write(view, first, 1, Stage{})
	if again, _ := NewStage(view, first, 1, Stage{}); again != one {
		t.Error("two doors write different objects")
	}
	two := write(view, first, 2, one)
	if two.Number(first) != 2 || two.Number(other) != 0 {
		t.Errorf("%d, %d", two.Number(first), two.Number(other))
	}
	if s := write(view, other, 1, two); s.Number(other) != 1 { // contents that were written at the same time as the others, and won
		t.Errorf("%d", s.Number(other))
	}
	if s := write(later, first, 3, two); s.Number(first) != 3 {
		t.Errorf("%d", s.Number(first))
	}
	if _, ok := NewStage(view, first, 3, write(later, other, 1, two)); ok {
		t.Error("a door that does not know the later version writes its stage")
	}
	web := types.NamespacedName{Namespace: "default", Name: "web"}
	if ds, ok := ParseStageKey(one.Write(web).Key); !ok || ds != web {
		t.Errorf("%v, %t", ds, ok)
	}
	for _, key := range []string{"DaemonSet/default/web", ExclusionKey(web, "host-01")} {
		if _, ok := ParseStageKey(key); ok {
			t.Errorf("%s is a stage", key)
		}
	}
}
