package statuscmd

import (
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/history"
)

func TestHistoryMarksAClaimAsTheClients(t *testing.T) {
	var list history.List
	for _, claim := range []history.Claim{{User: "ana@laptop", Commit: "1a2b3c4d5e6f"}, {}, {User: "bob@ci"}} {
		list.Changes = append(list.Changes, history.Change{File: "/m/web.yaml", Claim: claim})
	}
	var out strings.Builder
	if err := printHistory(list, &out); err != nil {
		t.Fatal(err)
	}
	got := out.String()
	for _, want := range []string{" Client's claim: by ana@laptop, commit 1a2b3c4d5e6f\n", " Client's claim: by bob@ci\n"} {
		if !strings.Contains(got, want) || strings.Count(got, "claim") != 2 {
			t.Errorf("want two claims, and %q in:\n%s", want, got)
		}
	}
}

// In picket status, Held alone means that an update waits for an approval.
func TestHistorySaysWhatHasHeldAnUpdate(t *testing.T) {
	var out strings.Builder
	if err := printHistory(history.List{Changes: []history.Change{{Result: history.Result{Outcome: history.Held}}}}, &out); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), " Held by an anomaly") {
		t.Errorf("the history is:\n%s", &out)
	}
}
