package kubectlcmd

import (
	"io"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/events"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// NewEventsCommand returns kubectl's command events, whose table has no control characters. Other formats keep the data as it is.
func NewEventsCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	out := &struct{ io.Writer }{streams.Out}
	streams.Out = out
	cmd := events.NewCmdEvents(f, streams)
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		if cmdutil.GetFlagString(cmd, "output") == "" {
			out.Writer = cli.Escaping(out.Writer)
		}
	}
	return cmd
}
