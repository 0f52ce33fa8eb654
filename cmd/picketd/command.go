package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/picketd/picket/agent"
)

// process holds the dependencies of picketd that tests replace.
type process struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	// signals: SIGTERM and SIGINT stop the agent, a second signal immediately; SIGHUP reloads the configuration.
	signals <-chan os.Signal
	start   func(agent.Config) (service, error)
	// restart replaces the process by a new picketd. It returns nil if the process was told to stop.
	restart func() error
	// storesLog keeps a copy of the log in dataDir.
	storesLog bool
	// uninstall is agent.Uninstall.
	uninstall func(context.Context, agent.Config) error
}

// errReported is returned for failures that have been printed completely.
var errReported = errors.New("the errors are shown above")

// exitLeft is the exit code after picket leave. systemd does not restart picketd after it (RestartPreventExitStatus).
const exitLeft = 3

// run runs picketd and returns the exit code.
func run(args []string, p process) int {
	root := newCommand(p)
	root.SetArgs(args)
	err := root.Execute()
	switch {
	case err == nil:
		return 0
	case errors.Is(err, agent.ErrLeft):
		return exitLeft
	case !errors.Is(err, errReported):
		fmt.Fprintf(p.stderr, "picketd: %s\n", oneLine(err.Error()))
	}
	return 1
}

func newCommand(p process) *cobra.Command {
	root := &cobra.Command{
		Use:   "picketd",
		Short: "picketd runs this host's share of a fleet's DaemonSets",
		Long: `picketd runs this host's share of a fleet's DaemonSets, through containerd.

Every key of the configuration file is a flag and an environment variable too: api.listen is --api.listen and PICKET_API_LISTEN.
A flag counts more than the environment, that more than the file, and the file more than the default. Lists are separated by
commas. The file is read again on SIGHUP and whenever it changes.`,
		Version: version, Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
	}
	root.CompletionOptions.HiddenDefaultCmd = true
	root.SetIn(p.stdin)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	source := newSource(root.PersistentFlags())
	root.Flags().SortFlags = false
	root.SetGlobalNormalizationFunc(normalizeFlagName)
	root.RunE = func(*cobra.Command, []string) error { return serve(source, p) }
	output := ""
	checkCommand := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Check the configuration and the manifests directory, and do nothing else",
		Long: `Check the configuration and the manifests directory as the agent would read them, and do nothing else. FILE is a configuration
file, as with --config.

Every error is a line, file:line: key: what is wrong. The exit code is 0 when there is none, else 1. Warnings are about fields of
manifests that picket does not honour. With -o json all of it is one JSON object.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			for _, path := range args {
				if err := source.setFile(path); err != nil {
					return err
				}
			}
			if output != "" && output != "json" {
				return fmt.Errorf("-o %s: there is only json", output)
			}
			return runCheck(source, output == "json", p.stdout, p.stderr)
		},
	}
	checkCommand.Flags().StringVarP(&output, "output", "o", "", "json, for scripts")
	root.AddCommand(checkCommand, newReloadCommand(), newUninstallCommand(source, p), newManCommand(root))
	return root
}
