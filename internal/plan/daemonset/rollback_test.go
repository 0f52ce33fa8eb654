package daemonset

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// became is what two hosts say of the current revision.
func became(how string) []Status {
	first := Status{Node: "a", Generation: 1, Placed: true, HasPod: true, Available: how != badly, Updated: true, Stuck: how == badly, Revision: revB}
	second := Status{Node: "b", Generation: 1, Placed: true, HasPod: true, Available: true, Updated: how == well, Revision: revB}
	if !second.Updated {
		second.Revision = revA
	}
	return []Status{first, second}
}

const (
	well   = "well"
	badly  = "badly"
	midway = "midway"
)

// TestRollback: a revision is an image and what had become of it when the next one was written.
func TestRollback(t *testing.T) {
	for name, c := range map[string]struct {
		revisions []string // "image outcome"; the last is the current one
		want      string   // image, or why not
	}{
		"to the one before":                         {[]string{"a " + well, "b"}, "a"},
		"what became of it is not known":            {[]string{"a " + midway, "b"}, "a"},
		"the one before has failed":                 {[]string{"a " + well, "b " + badly, "c"}, "a"},
		"the one before was given up":               {[]string{"a " + well, "b " + midway, "c"}, "a"},
		"the newest that was available":             {[]string{"a " + well, "b " + well, "c " + badly, "d"}, "b"},
		"none is known to have been available":      {[]string{"a " + midway, "b " + midway, "c " + badly, "d"}, "b"},
		"it failed, and worked later":               {[]string{"a " + badly, "b " + well, "a " + well, "c"}, "a"},
		"it worked, and failed later":               {[]string{"a " + well, "b " + well, "a " + badly, "c"}, "b"},
		"after a rollback to one that is not known": {[]string{"a " + well, "b " + midway, "c " + badly, "b"}, "a"},
		"there is none":                             {[]string{"a"}, "there is no earlier revision"},
		"all have failed":                           {[]string{"a " + badly, "b " + badly, "c"}, "all earlier revisions have also failed"},
		"the current one was available before":      {[]string{"a " + well, "b " + well, "c " + badly, "b"}, "revision 4 was available on all hosts before, so its pod template is not the cause"},
		"another write that leaves the template":    {[]string{"a " + well, "b " + well, "b"}, "revision 2 was available on all hosts before, so its pod template is not the cause"},
	} {
		t.Run(name, func(t *testing.T) {
			var history []*appsv1.ControllerRevision
			var ds *appsv1.DaemonSet
			before := ""
			for _, r := range c.revisions {
				if before != "" {
					history = withJudged(history, ds, became(before))
				}
				var img string
				img, before, _ = strings.Cut(r, " ")
				ds = makeDS(image(img))
				history = NextHistory(history, ds, nil)
			}
			got := rollbackResult(ds, history, became(badly))
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// TestOutcome: b says what became of a template that a runs.
func TestOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Status)
		want   string
	}{
		"well":                     {func(*Status) {}, revisionmeta.OutcomeAvailable},
		"it is not placed":         {func(s *Status) { *s = Status{Node: "b", Generation: 1} }, revisionmeta.OutcomeAvailable},
		"it runs an older one":     {func(s *Status) { s.Updated, s.Revision = false, revA }, ""},
		"it has not heard of it":   {func(s *Status) { s.Generation, s.Revision = 0, revA }, ""},
		"its pod is not available": {func(s *Status) { s.Available = false }, ""},
		"it was lost":              {func(s *Status) { s.Silent, s.Unheard, s.Generation = "no word", true, 0 }, revisionmeta.OutcomeAvailable},
		"it was lost in its turn":  {func(s *Status) { s.Silent, s.Updating = "no word", true }, ""},
		"it failed":                {func(s *Status) { s.Available, s.Stuck = false, true }, revisionmeta.OutcomeFailed},
		"it cannot create its pod": {func(s *Status) { s.Updated, s.Revision, s.Aside = false, revA, true }, ""},
	} {
		words := became(well)
		if c.change(&words[1]); revisionOutcome(makeDS(), words, Stage{}) != c.want {
			t.Errorf("%s: %q, want %q", name, revisionOutcome(makeDS(), words, Stage{}), c.want)
		}
	}
}

func TestOutcomeOfWhatNobodyCanMake(t *testing.T) {
	words := became(midway)
	words[0] = words[1]
	words[0].Aside = true
	if got := revisionOutcome(makeDS(), words, Stage{}); got != "" {
		t.Errorf("it is %q while one host may be able to", got)
	}
	words[1].Aside = true
	if got := revisionOutcome(makeDS(), words, Stage{}); got != revisionmeta.OutcomeFailed {
		t.Errorf("it is %q", got)
	}
}

func TestWhatNobodyRunsHasNoOutcome(t *testing.T) {
	if got := OutcomeOf(makeDS(), revB, "", []Status{{Node: "a", Generation: 1}}, Stage{}); got != "" {
		t.Errorf("the outcome is %q", got)
	}
}

// withJudged returns the history with the outcome of its current revision.
func withJudged(history []*appsv1.ControllerRevision, ds *appsv1.DaemonSet, statuses []Status) []*appsv1.ControllerRevision {
	last := len(history) - 1
	outcome := OutcomeOf(ds, RevisionHash(history[last]), outcomeOf(history[last]), statuses, Stage{})
	return append(history[:last:last], withOutcome(history[last], outcome))
}

// rollbackResult returns the image that a rollback restores, or why there is none.
func rollbackResult(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, statuses []Status) string {
	to, whyNot := RollbackTarget(ds, history, revisionmeta.Update{Kind: revisionmeta.Change}, statuses)
	if to == nil {
		return whyNot
	}
	template, err := Template(to)
	if err != nil {
		return err.Error()
	}
	return template.Spec.Containers[0].Image
}

func rollbackFrom(failed string) revisionmeta.Update {
	return revisionmeta.Update{Kind: revisionmeta.Rollback, From: failed}
}

// A revision has not failed while nobody has tried it, although a pod is broken on a host whose wave is to come.
func TestNobodyHasTriedIt(t *testing.T) {
	ds := makeDS()
	words := []Status{
		{Node: "a", Generation: ds.Generation, Placed: true, HasPod: true, Aside: true, Available: true, Code: CodeWave, Detail: "1/2"},
		{Node: "b", Generation: ds.Generation, Placed: true, HasPod: true, Aside: true, Code: CodeCrashLoopBackOff},
	}
	if got := revisionOutcome(ds, words, Stage{}); got != "" {
		t.Errorf("%q", got)
	}
}

// An unreachable host does not prove a revision, and does not disprove it.
func TestOutcomeWithUnreachableHosts(t *testing.T) {
	runs := became(well)[0]
	cannot := Status{Node: "a", Generation: 1, Placed: true, HasPod: true, Available: true, Aside: true, Code: CodeAside, Revision: revA}
	away := Status{Node: "c", Generation: 1, Placed: true, HasPod: true, Available: true, Revision: revA, Silent: "unreachable"}
	for name, c := range map[string]struct {
		words []Status
		stage Stage
		want  string
	}{
		"a minority is unreachable":           {[]Status{runs, runs, away}, Stage{}, revisionmeta.OutcomeAvailable},
		"this host is isolated":               {[]Status{runs, away, away}, Stage{}, ""},
		"half of the hosts are unreachable":   {[]Status{runs, away}, Stage{}, ""},
		"an isolated host cannot pull":        {[]Status{cannot, away, away}, Stage{}, ""},
		"a majority cannot pull":              {[]Status{cannot, cannot, away}, Stage{}, revisionmeta.OutcomeFailed},
		"the host of the last wave is away":   {[]Status{runs, runs, away}, Stage{Waves: 2, Number: 1}, ""},
		"the last wave has been reaped":       {[]Status{runs, runs}, Stage{Waves: 2, Number: 1}, ""},
		"the canaries were promoted":          {[]Status{runs, runs, away}, Stage{Waves: 2, Number: 2}, revisionmeta.OutcomeAvailable},
		"the waves were changed in an update": {[]Status{runs, runs, away}, Stage{Waves: 2}, ""},
		"the waves were added afterwards":     {[]Status{runs, runs}, Stage{Waves: 2}, revisionmeta.OutcomeAvailable},
	} {
		if got := revisionOutcome(makeDS(), c.words, c.stage); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
