package kubectlcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// This file explains the result of a rollout that a command has waited for.

// rolloutEnd is a rollout whose wait has ended.
type rolloutEnd struct {
	*waitSession
	awaitedRollout
	wait  *verdictWait
	why   *whyinfo.Why // nil if it cannot be read
	notes io.Writer
}

// conclude prints the warnings about a rollout that has not failed, and then the verdict.
func (e rolloutEnd) conclude(took time.Duration) error {
	ds := e.wait.last
	switch p, isOutdated := report.OutdatedConfig(ds); {
	case isOutdated && e.needsLiveConfig:
		return fmt.Errorf("daemon set %q: %s\n    %s", e.Name, p.Message, p.Command)
	case isOutdated:
		fmt.Fprintf(e.notes, "Warning: daemon set %q: %s\n", e.Name, p.Message)
	}
	fmt.Fprint(e.notes, e.wait.awayMessage)
	if e.why == nil {
		fmt.Fprint(e.notes, e.wait.heldMessage)
		return nil // the update has succeeded, and picket why shows the rest
	}

	if message, command := report.DescribeUncleanStops(e.why); message != "" {
		fmt.Fprintf(e.notes, "Warning: daemon set %q: %s:\n    %s\n", e.Name, message, command)
	}
	if report.HasNoHosts(ds) || report.ConditionOf(ds, daemonset.ConditionUnstable).Type != "" {
		fmt.Fprintf(e.notes, "Warning: daemon set %q: %s%s\n", e.Name, e.why.Rollout.Message, e.details())
	}

	switch {
	case e.wait.heldMessage != "":
		fmt.Fprint(e.notes, e.wait.heldMessage)
	case !report.HasNoHosts(ds):
		e.display.Conclude(e.why, took)
	}
	return nil
}

// explainFailure adds to the error of a wait why pods fail, and their last lines.
func (e rolloutEnd) explainFailure(ctx context.Context, err error) error {
	ds, why := e.wait.last, e.why
	if p, isOutdated := report.OutdatedConfig(ds); isOutdated {
		err = fmt.Errorf("%w\n%s", err, p.Message)
	}
	if why == nil || errors.As(err, new(failedStartError)) {
		return err
	}

	if wait.Interrupted(err) { // kubectl gives no reason
		err = fmt.Errorf("%w; picket why ds/%s%s: %s", err, why.Name, report.NamespaceFlag(why.Namespace), why.Rollout.Message)
	}
	if why.Failure != nil && report.ConditionOf(ds, failure.ConditionFailed).Type == "" {
		err = fmt.Errorf("%w\nCause: %s", err, why.Failure) // a halt is published before a door has stored its cause
	}
	log := cli.DescribeFailureLog(ctx, e.factory, why)
	if why.Failure == nil && e.wait.shown.has(holdingAnomalyKey) { // the log is the comparison of a hold
		log = ""
	}
	limit := report.DescribeRestartLimit(ds, why.Failure, log)
	return fmt.Errorf("%w%s%s%s", err, log, e.details(), limit)
}

func (e rolloutEnd) details() string {
	return rolloutDetails(cli.PodReader{Client: e.client}, e.why, e.wait.shown)
}

// rolloutDetails returns further lines: one for each cause that the wait has not shown yet, or the next command if no host runs the daemon
// set or an anomaly holds it.
func rolloutDetails(pods report.Pods, why *whyinfo.Why, s *shown) (lines string) {
	awaitsDecision := why.Failure == nil && why.Rollout.Command != "" && report.IsHeldByAnomaly(why)
	if why.Rollout.State == reasons.NoHosts || awaitsDecision {
		return "\n    " + why.Rollout.Command
	}
	for _, line := range s.newCauses(pods, why, report.HasDiagnosis) {
		lines += "\n" + line
	}
	return lines
}
