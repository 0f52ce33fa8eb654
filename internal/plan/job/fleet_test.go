package job

import (
	"encoding/hex"
	"testing"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// A Job never starts if its hosts have different digests of the same view. Release 1.4.0 has computed these digests.
func TestDigestIsThatOfTheLastRelease(t *testing.T) {
	firstWave := daemonset.Stage{Waves: 3, Number: 1, Stored: "x"}
	for _, c := range []struct {
		level uint
		stage daemonset.Stage
		want  string
	}{
		{11, daemonset.Stage{}, "185b28fa4583c127873701b9"},
		{12, daemonset.Stage{}, "185b28fa4583c127873701b9"},
		{12, firstWave, "10fc9502c26fbf294f3c589f"},
	} {
		view := View{
			Job:   &batchv1.Job{},
			Scope: Scope{Hosts: []string{"a", "b", "c"}, Absent: map[string]uint64{"c": 3}},
			Common: daemonset.Common{
				Generation: 7, Hash: [32]byte{1, 2, 3}, Level: c.level, Stage: c.stage,
				Roster: map[string]daemonset.Entry{"a": {Number: 1}, "b": {Number: 2, Out: true}, "c": {Number: 3}, "d": {Number: 4}},
			},
		}

		digest := newFleet(&view, "a").digest
		if got := hex.EncodeToString(digest[:]); got != c.want {
			t.Errorf("at level %d and with the stage %+v, the digest is %s, want %s", c.level, c.stage, got, c.want)
		}
	}
}
