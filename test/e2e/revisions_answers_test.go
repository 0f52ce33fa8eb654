//go:build realhost

package e2e

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// statusOutput is the output of `picket status -o json`.
type statusOutput struct {
	DaemonSets []statusLine    `json:"daemonSets"`
	Problems   []statusProblem `json:"problems"`
}

type statusLine struct {
	Name    string `json:"name"`
	Updated int    `json:"updated"`
	Rollout string `json:"rollout"`
}

type statusProblem struct {
	Reason string `json:"reason"`
}

// answers are what the commands report about one DaemonSet.
type answers struct {
	StatusState   string
	WhyState      string
	GetUpdated    int
	StatusUpdated int
	WhyUpdated    int
}

func readAnswers(d *daemontest.Daemon, door *lab.Host) (answers, error) {
	const upToDateColumn = 4
	columns := strings.Fields(d.Run(door, "", "get", "ds", d.Name, "--no-headers"))
	upToDate, err := strconv.Atoi(columns[upToDateColumn])
	if err != nil {
		return answers{}, err
	}

	var status statusOutput
	if err := d.Query(door, &status, "status"); err != nil {
		return answers{}, err
	}
	i := slices.IndexFunc(status.DaemonSets, func(line statusLine) bool { return line.Name == d.Name })
	if i < 0 {
		return answers{}, fmt.Errorf("status does not list %s", d.Name)
	}

	why, err := d.Why(door)
	return answers{
		StatusState:   status.DaemonSets[i].Rollout,
		WhyState:      why.State,
		GetUpdated:    upToDate,
		StatusUpdated: status.DaemonSets[i].Updated,
		WhyUpdated:    why.Updated,
	}, err
}

// awaitAnswersOfDoors waits until the answers of both doors pass a check.
func awaitAnswersOfDoors(d *daemontest.Daemon, what string, ok func(answers) bool) {
	d.T.Helper()
	for _, door := range d.Hosts[:2] {
		d.Eventually(what, func() error {
			got, err := readAnswers(d, door)
			if err == nil && !ok(got) {
				return fmt.Errorf("%s reports %+v", door.Name, got)
			}
			return err
		})
	}
}

func expectOneAnswerAfterRollback(d *daemontest.Daemon) {
	door := d.Hosts[0]
	d.Deploy(door)
	d.Version = daemontest.Bad
	d.ExpectRollback(door, func() { d.ExpectExit(1, door, d.DaemonSet(), "apply", "--wait", "-f", "-") })

	want := answers{StatusState: "RolledBack", WhyState: "RolledBack"}
	awaitAnswersOfDoors(d, "all commands report a rollback, with no pod up to date", func(got answers) bool { return got == want })
}

// expectCompleteWithHostOff checks a DaemonSet that nobody has changed since a host went off.
func expectCompleteWithHostOff(d *daemontest.Daemon) {
	awaitAnswersOfDoors(d, "all commands report the same complete update", func(got answers) bool {
		isComplete := got.StatusState == "Complete" && got.WhyState == "Complete"
		hasOneCount := got.GetUpdated == got.StatusUpdated && got.GetUpdated == got.WhyUpdated
		return isComplete && hasOneCount
	})
}

// expectHistoryKeepsComplete makes two changes while the last host is off. Revision 1 was complete on all hosts, and revision 2 is complete
// on the hosts that are up.
func expectHistoryKeepsComplete(d *daemontest.Daemon) {
	door := d.Hosts[0]
	for _, version := range []string{"2", "3"} {
		d.Version = version
		d.Run(door, d.DaemonSet(), "apply", "--wait", "-f", "-")
		d.AwaitRunning(d.Payload, d.Hosts[:2]...)
	}

	awaitThreeCompleteRevisions(d)
}

// expectHistoryKeepsCompleteAlone follows expectHistoryKeepsComplete. The first door replaces revision 3 while all other hosts are off.
func expectHistoryKeepsCompleteAlone(d *daemontest.Daemon) {
	d.Version = "4"
	d.Run(d.Hosts[0], d.DaemonSet(), "apply", "-f", "-")
	awaitThreeCompleteRevisions(d)
}

func awaitThreeCompleteRevisions(d *daemontest.Daemon) {
	d.T.Helper()
	want := []string{"1 Complete", "2 Complete", "3 Complete"}
	d.Eventually("history reports the first three revisions as complete", func() error {
		got, err := readOutcomes(d, d.Hosts[0])
		first := got[:min(len(got), len(want))]
		if err == nil && !slices.Equal(first, want) {
			return fmt.Errorf("the outcomes are %q", got)
		}
		return err
	})
}

// readOutcomes returns the number and the outcome of each revision in `picket history`, the oldest first.
func readOutcomes(d *daemontest.Daemon, door *lab.Host) ([]string, error) {
	var history struct {
		Changes []struct {
			DaemonSet string `json:"daemonSet"`
			Revision  int    `json:"revision"`
			Outcome   string `json:"outcome"`
		} `json:"changes"`
	}
	if err := d.Query(door, &history, "history"); err != nil {
		return nil, err
	}

	var outcomes []string
	for _, change := range history.Changes {
		if change.DaemonSet == d.Name && change.Revision > 0 {
			outcomes = append(outcomes, fmt.Sprint(change.Revision, " ", change.Outcome))
		}
	}
	return outcomes, nil
}
