package job

import "testing"

func TestSuccessThatOnlyTheFinishKnowsIsMarked(t *testing.T) {
	finish := &Finish{Reason: ReasonCompleted}
	for state, want := range map[State]string{Waiting: HostNoDetails, Succeeded: ""} {
		if h := finish.amend(Host{Node: "a", State: state}); h.State != Succeeded || h.Reason != want {
			t.Errorf("a host whose status is %s became %+v", state, h)
		}
	}
}
