package statuscmd

import (
	"context"
	"fmt"
	"io"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/advice/timing"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// printWhyNotes prints how long an update takes, when it will fail or why it has failed, and whether the DaemonSet runs earlier contents
// of its ConfigMaps.
func printWhyNotes(ctx context.Context, f cmdutil.Factory, why *whyinfo.Why, out io.Writer) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	ds, err := client.AppsV1().DaemonSets(why.Namespace).Get(ctx, why.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	hosts := make([]int, len(why.Waves))
	for i, w := range why.Waves {
		hosts[i] = int(w.Hosts)
	}
	if estimate, ok := timing.OfUpdate(ds, hosts, why.Rollout.Turn()); ok && estimate.String() != "" {
		fmt.Fprintf(out, "\nDuration: %s\n", estimate)
	}
	if text := report.DescribeComparisons(cli.FetchComparisons(ctx, f, why)); text != "" {
		fmt.Fprintf(out, "\n%s\n", text)
	}
	if message, command := report.DescribeUncleanStops(why); message != "" {
		fmt.Fprintf(out, "\nUnclean stop: %s:\n    %s\n", message, command)
	}
	if c := report.ConditionOf(ds, failure.ConditionAtRisk); c.Message != "" {
		fmt.Fprintf(out, "\nAt risk: %s\n", c.Message)
	}
	if failed := report.ConditionOf(ds, failure.ConditionFailed); failed.Message != "" {
		log := cli.DescribeFailureLog(ctx, f, why)
		fmt.Fprintf(out, "\nCause: %s%s%s\n", failed.Message, log, report.DescribeRestartLimit(ds, why.Failure, log))
	} else if revisionmeta.HasFailed(ds) {
		fmt.Fprintf(out, "\nCause: not stored, as during an upgrade of the fleet. Run: picket events --for ds/%s%s\n",
			ds.Name, report.NamespaceFlag(ds.Namespace))
	}
	switch p, outdated := report.OutdatedConfig(ds); {
	case outdated && p.Consequence:
		fmt.Fprintf(out, "\n%s: %s\n", p.Reason, p.Message)
	case outdated:
		fmt.Fprintf(out, "\n%s: %s\n    %s\n", p.Reason, p.Message, p.Command)
	}
	return nil
}
