package models

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// waitState is the state of `picket apply --wait`.
type waitState string

const (
	waitContinues waitState = "continues"
	waitSucceeds  waitState = "succeeds"
	waitFails     waitState = "fails"
)

// applyWait returns what `picket apply --wait` does with the present status on the first door.
func (m *protectionRun) applyWait() waitState {
	ds := m.daemonSet()
	isRolledOut := m.Hosts[0].RolledOut()
	hasHostsAway := report.ConditionOf(ds, reasons.HostsAway).Reason != ""

	switch {
	case !isRolledOut && report.RolloutError(ds) != nil:
		return waitFails
	case report.IsDoneWhereReachable(ds, false):
		return waitSucceeds
	case isRolledOut && hasHostsAway: // kubectl's counts lack the hosts that the door does not reach
		return waitFails
	case isRolledOut:
		return waitSucceeds
	default:
		return waitContinues
	}
}

// misreports has the first violation of each check of what clients report. A violation does not end the sequence, so that it does not
// hide what happens to the pods afterwards.
type misreports map[reportCheck]string

type reportCheck string

const (
	checkOfWait     reportCheck = "wait"
	checkOfMessages reportCheck = "messages"
	checkOfRest     reportCheck = "rest"
)

func (found misreports) fail(t *testing.T) {
	for _, check := range slices.Sorted(maps.Keys(found)) {
		t.Error(found[check])
	}
}

func (m *protectionRun) noteMisreport(check reportCheck, s situation, format string, args ...any) {
	if m.misreports[check] != "" {
		return
	}

	m.misreports[check] = fmt.Sprintf("%s: Reported: %s", s, fmt.Sprintf(format, args...))
	m.Logf("%s", m.misreports[check])
}

// expectation is how the wait for a change must end. With the zero value, clients may report anything.
type expectation struct {
	end  waitState
	from time.Time // until then, clients may still report the previous change
}

// expect begins to check what clients report about the next write.
func (m *protectionRun) expect(end waitState) {
	m.expected = expectation{end: end, from: time.Now()}

	followsSuccess := m.Stored("DaemonSet/web") != nil && m.applyWait() == waitSucceeds
	if end == waitFails || !followsSuccess {
		m.expected.from = time.Now().Add(settleTime)
	}
}

// messageInterval is the time in seconds between two readings of the messages, which are expensive.
const messageInterval = 5

var (
	announcesFailure        = regexp.MustCompile(`halt|roll(s|ed) back`)
	announcesFailureOrBlock = regexp.MustCompile(announcesFailure.String() + `|blocked`)
)

// checkAnnouncements checks that no client announces another outcome than the expected one.
func (m *protectionRun) checkAnnouncements() {
	if m.Hosts[0].End == nil || time.Now().Before(m.expected.from) {
		return
	}

	switch m.expected.end {
	case waitFails:
		if m.applyWait() == waitSucceeds {
			m.noteMisreport(checkOfWait, m.situation, "apply --wait succeeds for a bad change")
		}
	case waitSucceeds:
		if err := report.RolloutError(m.daemonSet()); err != nil {
			m.noteMisreport(checkOfWait, m.situation, "apply --wait fails for a good change: %v", err)
		}
		if time.Now().Unix()%messageInterval == 0 {
			m.checkMessages()
		}
	}
}

func (m *protectionRun) checkMessages() {
	door := m.Hosts[0]
	messages := []string{door.Why().Rollout.Message}
	for _, p := range door.FleetStatus().Problems {
		messages = append(messages, p.Message+" "+p.Command)
	}

	// A host that has just lost power does block an update, until the other hosts notice the outage. So does a host whose status has
	// arrived before the news of its return.
	wrong := announcesFailureOrBlock
	isUnnoticed := m.returning != nil && door.NodeReady(m.returning.name) != corev1.ConditionTrue
	if m.hostOff != nil || isUnnoticed {
		wrong = announcesFailure
	}

	i := slices.IndexFunc(messages, wrong.MatchString)
	if i >= 0 {
		m.noteMisreport(checkOfMessages, m.situation, "the change is good, but the user reads: %s", messages[i])
	}
}

// changeID identifies an entry of the history. A DaemonSet that is created again repeats its revisions.
type changeID struct {
	history.Revision
	unixNano int64
}

func idOfChange(c history.Change) changeID { return changeID{c.Revision, c.Time.UnixNano()} }

// restingState is what all clients must report after a step.
type restingState struct {
	outcome history.Outcome
	// isUpdate is set if the step must have added a revision to the history.
	isUpdate bool
}

// checkAgreement checks that all clients report one outcome at rest.
func (m *protectionRun) checkAgreement(want restingState) {
	if m.misreports[checkOfRest] != "" {
		return
	}

	deadline := time.Now().Add(20 * time.Second)
	found := m.findDisagreement(want)
	for found != "" && time.Now().Before(deadline) {
		m.pass(messageInterval * time.Second)
		found = m.findDisagreement(want)
	}
	if found != "" {
		m.noteMisreport(checkOfRest, situationAtRest, "the outcome is %s, but %s", want.outcome, found)
	}

	for _, c := range m.revisionsInHistory() {
		if m.outcomes[idOfChange(c)] != history.Complete {
			m.outcomes[idOfChange(c)] = c.Outcome
		}
	}
}

// findDisagreement describes the first client that reports something else. It returns "" if there is none.
func (m *protectionRun) findDisagreement(want restingState) string {
	why := m.Hosts[0].Why().Rollout
	line := m.Hosts[0].FleetStatus().DaemonSets[0]
	status := m.daemonSet().Status
	updated := status.UpdatedNumberScheduled

	state := reasons.Complete
	wait := waitSucceeds
	switch {
	case want.outcome == history.RolledBack:
		state = reasons.RolledBack
		wait = waitFails
	case status.DesiredNumberScheduled == 0:
		state = reasons.NoHosts
	}

	switch {
	case m.applyWait() != wait:
		return fmt.Sprintf("apply --wait %s", m.applyWait())
	case why.State != state || line.Rollout != state:
		return fmt.Sprintf("why reports %s, and status %s", why.State, line.Rollout)
	case why.Updated != updated || line.Updated != updated:
		return fmt.Sprintf("get counts %d updated pods, why %d, and status %d", updated, why.Updated, line.Updated)
	case want.outcome == history.RolledBack && updated != 0:
		return fmt.Sprintf("get counts %d updated pods", updated)
	}
	return m.findDisagreementInHistory(want)
}

func (m *protectionRun) findDisagreementInHistory(want restingState) string {
	var added []history.Outcome
	for _, c := range m.revisionsInHistory() {
		earlier, isKnown := m.outcomes[idOfChange(c)]
		if !isKnown {
			added = append(added, c.Outcome)
		}
		if earlier == history.Complete && c.Outcome == history.Superseded {
			return fmt.Sprintf("history shows the complete revision %d as Superseded", c.Number)
		}
	}

	var agrees bool
	switch {
	case len(added) == 0:
		agrees = !want.isUpdate
	case want.outcome == history.RolledBack:
		agrees = slices.Contains(added, history.RolledBack) // the rollback may follow with an entry of its own
	default:
		agrees = added[len(added)-1] == history.Complete
	}
	if !agrees {
		return fmt.Sprintf("history shows %v for the revisions of this step", added)
	}
	return ""
}

// revisionsInHistory returns the changes that have created a revision, oldest first.
func (m *protectionRun) revisionsInHistory() []history.Change {
	list, err := m.Hosts[0].Loop.Changelog.List(m.T.Context())
	m.Must(err)

	return slices.DeleteFunc(list.Changes, func(c history.Change) bool { return c.Number == 0 })
}
