package hostcmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

const hostUsage = "The host whose pod ds/NAME or job/NAME means. On a host, ds/NAME means that host's pod by default."

// AddHostFlags lets kubectl's commands for pods find a pod by its DaemonSet and its host. Call it after the commands have their final Run.
func AddHostFlags(root *cobra.Command, factory cmdutil.Factory, conn *cli.Connection, streams genericiooptions.IOStreams) {
	f := finder{factory: factory, conn: conn, notices: streams.ErrOut}
	for _, name := range []string{"exec", "attach", "port-forward"} {
		f.addFlag(cli.MustFind(root, name), hostUsage, f.replaceFirstArgument)
	}
	f.addFlag(cli.MustFind(root, "cp"), hostUsage, f.replaceFileSpecs)
	f.addFlag(cli.MustFind(root, "get"), "List only the pods of this host.", f.selectPodsOfHost)

	cp := cli.MustFind(root, "cp")
	cp.Example += "\n  \n  # Copy a file from the pod of the DaemonSet web on host-03\n  picket cp --host host-03 ds/web:/tmp/foo /tmp/bar"
}

// addFlag adds --host to a command. prepare may change the arguments in place.
func (f finder) addFlag(cmd *cobra.Command, usage string, prepare func(cmd *cobra.Command, args []string) error) {
	cli.AddHostFlag(cmd, f.factory, usage)
	kubectlRun := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		args = slices.Clone(args)
		cmdutil.CheckErr(prepare(cmd, args))
		kubectlRun(cmd, args)
	}
}

func (f finder) replaceFirstArgument(cmd *cobra.Command, args []string) error {
	if len(args) == 0 || cmd.ArgsLenAtDash() == 0 { // the pod comes from a file
		_, _, err := f.parse(cmd, "")
		return err
	}
	pod, err := f.resolve(cmd, args[0])
	if pod != nil {
		args[0] = "pod/" + pod.Name
	}
	return err
}

// replaceFileSpecs replaces ds/NAME in ds/NAME:PATH.
func (f finder) replaceFileSpecs(cmd *cobra.Command, args []string) error {
	for i, argument := range args {
		source, path, isRemote := strings.Cut(argument, ":")
		if !isRemote {
			continue
		}
		pod, err := f.resolve(cmd, source)
		if err != nil {
			return err
		}
		if pod != nil {
			args[i] = pod.Namespace + "/" + pod.Name + ":" + path
		}
	}
	return nil
}

// selectPodsOfHost turns --host into a field selector.
func (f finder) selectPodsOfHost(cmd *cobra.Command, args []string) error {
	host, err := cli.HostFlag(cmd)
	if host == "" {
		return err
	}
	if len(args) != 1 || !slices.Contains([]string{"po", "pod", "pods"}, strings.ToLower(args[0])) {
		return cmdutil.UsageErrorf(cmd, "--host applies only to a list of pods: run picket get pods --host %s", host)
	}
	if err := f.checkHost(cmd, host); err != nil {
		return err
	}

	selector := fields.OneTermEqualSelector("spec.nodeName", host).String()
	if given := cmdutil.GetFlagString(cmd, "field-selector"); given != "" {
		selector += "," + given
	}
	return cmd.Flags().Set("field-selector", selector)
}

// checkHost keeps a mistyped name from looking like a host without pods.
func (f finder) checkHost(cmd *cobra.Command, host string) error {
	client, err := f.factory.KubernetesClientSet()
	if err != nil {
		return err
	}
	_, err = client.CoreV1().Nodes().Get(cmd.Context(), host, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return errUnknownHost(host)
	}
	return err
}
