package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/internal/fleetinfo"
)

// NewClusterInfoCommand replaces kubectl's command, whose text is about a control plane.
func NewClusterInfoCommand(f cmdutil.Factory, conn *Connection, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "cluster-info",
		DisableFlagsInUseLine: true,
		Short:                 "Show which agent and fleet picket is connected to",
		Long: templates.LongDesc(`
			Show the address and version of the agent that picket is connected to, and the name, size and doors of its fleet.`),
		Example: templates.Examples(`
			# Check which fleet your commands go to
			picket cluster-info`),
		Args: NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return printClusterInfo(cmd, f, conn, Escaping(streams.Out))
		},
	}
}

func printClusterInfo(cmd *cobra.Command, f cmdutil.Factory, conn *Connection, out io.Writer) error {
	config, err := f.ToRESTConfig()
	if err != nil {
		return err
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	agent, err := client.Discovery().ServerVersion()
	if err != nil {
		return err
	}
	nodes, err := client.CoreV1().Nodes().List(cmd.Context(), metav1.ListOptions{Limit: 1})
	if err != nil {
		return err
	}
	hosts := int64(len(nodes.Items))
	if more := nodes.RemainingItemCount; more != nil {
		hosts += *more
	}
	at := config.Host
	if conn.tunnel != nil {
		at = "unix://" + conn.tunnel.socket
	}
	_, err = fmt.Fprintf(out, "picketd %s is running at %s\nThe fleet has %s. To check its health, run 'picket status'.\n%s",
		picketVersion(agent.GitVersion), at, Pluralize(int(hosts), "host"), formatFleetInfo(FetchFleetInfo(cmd.Context(), f)))
	return err
}

func formatFleetInfo(info fleetinfo.Info) (text string) {
	if info.Name != "" {
		text = "Fleet: " + info.Name + "\n"
	}
	for _, door := range info.Doors {
		text += fmt.Sprintf("Door:  %s at %s\n", door.Name, cmp.Or(door.Address, "an unknown address"))
	}
	return text
}

// ExplainVersion changes the help of kubectl's version command, so that it explains the versions of this command and the agent.
func ExplainVersion(root *cobra.Command) {
	c := MustFind(root, "version")
	c.Short = "Print the versions of picket and of the agent"
	c.Long = "Print the versions of picket and of the agent. Each version starts with the supported Kubernetes API version. The picket release follows \"+picket.\"."
}

// picketVersion returns the version of picket from the API's version: "0.3.0" from "v1.37.2+picket.0.3.0".
func picketVersion(gitVersion string) string {
	if _, own, ok := strings.Cut(gitVersion, "+picket."); ok {
		return own
	}
	return gitVersion
}
