package statuscmd

import (
	"context"

	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// evidence implements report.Evidence.
type evidence struct {
	cli.PodReader
	factory cmdutil.Factory
}

func (e evidence) FailureLog(ctx context.Context, why *whyinfo.Why) string {
	return cli.DescribeFailureLog(ctx, e.factory, why)
}
