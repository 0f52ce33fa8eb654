package report

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

// addFailure adds the stored cause to the problem of a daemon set's rollout. A retry has no such problem, so its failure becomes one.
func (s *Status) addFailure(ds *appsv1.DaemonSet) {
	failed, of := ConditionOf(ds, failure.ConditionFailed), ds.Namespace+"/"+ds.Name
	i := slices.IndexFunc(s.Problems, func(p Problem) bool {
		return p.DaemonSet == of && (p.Reason == reasons.RolledBack || p.Reason == reasons.Blocked)
	})
	if i >= 0 {
		s.Problems[i].Final = IsStalled(ds)
	}
	switch {
	case failed.Reason == reasons.Retrying:
		s.add(Problem{DaemonSet: of, Reason: reasons.Retrying, Message: failed.Message, Since: timeOrNil(failed.LastTransitionTime), Command: whyCommand(ds)})
	case failed.Reason != "" && i >= 0:
		s.Problems[i].Message += ". Cause: " + failed.Message
	}
}

// addOutlook adds what happens next while a new pod is in trouble.
func (s *Status) addOutlook(ds *appsv1.DaemonSet) {
	if c := ConditionOf(ds, failure.ConditionAtRisk); c.Message != "" {
		s.add(Problem{
			DaemonSet: ds.Namespace + "/" + ds.Name, Reason: string(failure.ConditionAtRisk), Message: c.Message,
			Since: timeOrNil(c.LastTransitionTime), Command: whyCommand(ds),
		})
	}
}

// DescribeRestartLimit returns a further line if a container's exits have failed an update, and more restarts may help; otherwise "".
// log is the result of DescribeFailureLog. Only a limit that is set applies to a pod that has never been available.
func DescribeRestartLimit(ds *appsv1.DaemonSet, f *failure.Failure, log string) string {
	limit, set := daemonset.MaxRestarts(ds)
	if !set || f == nil || f.Reason != failure.Exited {
		return ""
	}
	return adviseMoreRestarts(log, limit)
}

// missesService matches a quoted line of a log in which a daemon reports that it cannot reach a service.
var missesService = regexp.MustCompile(`(?im)^  \| .*(connect|unreachable|unavailable|timed?.?out|no.such.host|no.route|resolve|waiting)`)

// adviseMoreRestarts returns a further line if a quoted log shows a daemon that may be waiting for a service; otherwise "".
func adviseMoreRestarts(log string, limit int) string {
	if !missesService.MatchString(log) {
		return ""
	}
	return fmt.Sprintf("\nIf the daemon exits while it waits for another daemon or service, raise the annotation %s (now %d)",
		protect.MaxRestarts, limit)
}

// failureLogTimeout limits the wait for the failed host, which may not respond.
const failureLogTimeout = 5 * time.Second

// DescribeFailureLog returns further lines with the end of the failed pod's log, or with the reason why it cannot be read; "" if there is
// no such log. For a wave that an anomaly holds, it returns the comparisons, which include the new pod's error lines.
// get requests a path of the API with the rights of the user.
func DescribeFailureLog(ctx context.Context, why *whyinfo.Why, get func(ctx context.Context, path string) ([]byte, error)) string {
	f := why.Failure
	if f == nil && IsHeldByAnomaly(why) {
		return "\n" + DescribeComparisons(FetchComparisons(ctx, why.OnlyAnomalies(), get))
	}
	log, err := FetchFailureLog(ctx, why, get)
	if err != nil {
		return "\nCannot read the log of the failed pod: " + err.Error()
	}
	if len(log) == 0 {
		return ""
	}
	return quoteLog(f.Host, log)
}

// FetchFailureLog requests the end of the failed pod's log from its host, and removes the colors. It is empty if no pod has failed.
func FetchFailureLog(ctx context.Context, why *whyinfo.Why, get func(ctx context.Context, path string) ([]byte, error)) ([]byte, error) {
	f := why.Failure
	if f == nil || (f.Pod == "" && f.Reason != reasons.CheckFailed) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, failureLogTimeout)
	defer cancel()
	log, err := get(ctx, route.FailureLog.Path(f.Host, why.Namespace, why.Name, strconv.FormatInt(f.Revision, 10)))
	return colorCodes.ReplaceAll(log, nil), err
}

// quoteLog returns further lines with the end of a log; "" if it is empty.
func quoteLog(host string, log []byte) string {
	var lines string
	for line := range strings.Lines(colorCodes.ReplaceAllString(string(log), "")) {
		lines += "\n  | " + strings.TrimRight(line, "\r\n") // the bar distinguishes a line from a suggested command
	}
	if lines == "" {
		return ""
	}
	return "\nLast lines of the log on " + host + ":" + lines
}
