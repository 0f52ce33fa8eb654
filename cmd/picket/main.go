// Command picket is the command line of a picket fleet: kubectl's own commands, which talk to the agent of this host through its unix
// socket, or to any host's with a kubeconfig.
//
// This package assembles the commands. They are in the packages internal/*cmd, which share package cli.
package main

import (
	"os"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	_ "github.com/picketd/picket/cmd/picket/internal/start"
)

func main() {
	streams := genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr}
	command := newCommand(streams, os.LookupEnv)
	cmdutil.BehaviorOnFatal(cli.ExitWithMessage)
	// CheckErr exits with the right code: the command's for exec, 1 for a difference in diff.
	cmdutil.CheckErr(execute(command))
}
