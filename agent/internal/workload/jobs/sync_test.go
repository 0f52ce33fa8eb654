package jobs

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/plan/job"
)

func TestWhenAHostMayHaveForgottenAJob(t *testing.T) {
	created := time.Unix(1e9, 0)
	j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{UID: "this", CreationTimestamp: metav1.NewTime(created)}}
	for _, c := range []struct {
		what       string
		run        run
		stateAfter time.Duration // from the creation of the Job to that of the state file
		firstSync  types.UID
		want       bool
	}{
		{what: "the state is older than the Job", stateAfter: -time.Hour, firstSync: "other"},
		{what: "the state is newer than the Job", stateAfter: time.Hour, want: true},
		{what: "the Job came with the first sync, whatever the clocks show", stateAfter: -time.Hour, firstSync: j.UID, want: true},
		{what: "its record was unreadable", run: run{mayBeForgotten: true}, want: true},
		{what: "another Job has displaced its record", run: run{record: job.Record{Displaced: []types.UID{j.UID}}}, want: true},
		{what: "this agent has created it", run: run{createdHere: true, mayBeForgotten: true}, stateAfter: time.Hour},
	} {
		env := &core.Env{State: &state.State{Created: created.Add(c.stateAfter)}}
		s := syncState{m: &Manager{Env: env}, first: &state.FirstSync{Jobs: []types.UID{c.firstSync}}}
		c.run.Entry = &specs.Entry{Job: &specs.Job{Object: j}}
		if got := s.mayHaveForgotten(&c.run); got != c.want {
			t.Errorf("%s: got %t, want %t", c.what, got, c.want)
		}
	}
}
