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
		Short: "Run the picket agent on this host",
		Long: `picketd is the picket agent. It runs on every host of a fleet, replicates the fleet's objects, and runs the pods of the
DaemonSets on this host with containerd. It usually runs as a systemd service.

You can set every key of the configuration file with a flag or an environment variable too: api.listen is --api.listen and
PICKET_API_LISTEN. Flags override environment variables, and environment variables override the file. Separate list items with
commas. picketd reloads the file when it changes, and on SIGHUP.`,
		Example: `  # Start the agent as a service
  systemctl enable --now picketd

  # Run the agent in the foreground, with debug logging
  picketd --log.level=debug`,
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
		Short: "Check the configuration and the manifests directory",
		Long: `Check the configuration and the manifests directory without starting the agent. FILE is a configuration file, as with --config.

Each error is printed on one line, as "file:line: key: message". The exit code is 1 if there is an error, and 0 otherwise. Warnings,
for example about manifest fields that picket ignores, do not affect the exit code. With -o json, the result is one JSON object.`,
		Example: `  # Check the configuration of this host
  picketd check

  # Check a new file before you install it
  picketd check picketd.yaml.new`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			for _, path := range args {
				if err := source.setFile(path); err != nil {
					return err
				}
			}
			if output != "" && output != "json" {
				return fmt.Errorf("-o %s: the only supported output format is json", output)
			}
			return runCheck(source, output == "json", p.stdout, p.stderr)
		},
	}
	checkCommand.Flags().StringVarP(&output, "output", "o", "", "output format: json")
	root.AddCommand(checkCommand, newReloadCommand(), newUninstallCommand(source, p), newManCommand(root))
	return root
}
