package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/manifest"
)

func newUninstallCommand(s *configSource, p process) *cobra.Command {
	yes := false
	c := &cobra.Command{
		Use:   "uninstall",
		Short: "Stop all pods and remove picket's data from this host",
		Long: `Stop all pods on this host and remove everything that picket has created on it: images, the bridge, firewall rules, logs, runDir,
and dataDir with its Secrets and their key. Your image archives and seccomp profiles in dataDir are removed too. The command reads these
locations from the configuration. It does not remove the programs, the configuration, certificates, manifests, or the volumes of your
daemons. Secrets therefore remain in manifest files, and may remain in containerd's database.

Stop picketd first. To run the pods' preStop hooks and remove this host from its fleet, run picket leave before that.`,
		Example: `  # Leave the fleet, stop the agent, and remove all data
  picket leave
  systemctl disable --now picketd
  picketd uninstall`,
		Args: cobra.NoArgs,
	}
	c.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	c.RunE = func(c *cobra.Command, _ []string) error {
		signal.Reset(syscall.SIGINT, syscall.SIGTERM) // only an agent handles them
		s.findLogger = func() string { return "/" }   // picket-logger may be gone already, and nothing is started
		_, l, err := s.loadInitial()
		if err != nil {
			return err
		}
		if l.invalid {
			for _, text := range problemStrings(l.problems) {
				fmt.Fprintln(p.stderr, text)
			}
			return errors.New("cannot uninstall: the configuration determines what to remove; fix the errors above first")
		}
		config := l.config
		fmt.Fprintf(p.stdout, "This stops all pods on %s and removes their images, network and logs, %s, and %s with its Secrets.\n", config.Node.Name, config.RunDir, config.DataDir)
		fmt.Fprintf(p.stdout, "The data of your daemons stays, also that in %s.\n", agent.DataDir(config.DataDir).ImageVolumesDir())
		if !yes && !confirmUninstall(c, p) {
			return errors.New("nothing was removed: answer yes, or add --yes")
		}
		config.Logger = slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
		if err := p.uninstall(c.Context(), config); errors.Is(err, agent.ErrInUse) {
			return errors.New("picketd is running, and would start the pods again. Stop it first: systemctl disable --now picketd")
		} else if err != nil {
			return fmt.Errorf("the uninstall is incomplete: %w; run the command again to continue", err)
		}
		fmt.Fprintln(p.stdout, "Removed.")
		printRemainingSecrets(p.stdout, config.Manifests)
		if len(config.Cluster.Join) > 0 {
			fmt.Fprintf(p.stdout, "If this host has not left its fleet, run this on a door: picket delete node %s\n", config.Node.Name)
		}
		return nil
	}
	return c
}

// printRemainingSecrets names the places from which picketd does not remove Secrets, because they belong to the user and to containerd.
func printRemainingSecrets(w io.Writer, manifests string) {
	files, _, _ := manifest.CheckTree(manifests, true) // without the directory, no file remains
	for _, file := range files {
		if slices.ContainsFunc(file.File.Objects, func(o manifest.Object) bool { return manifest.RefOf(o).Kind == manifest.KindSecret }) {
			fmt.Fprintf(w, "Secrets remain in %s. Delete the file if you no longer need it.\n", file.Path)
		}
	}
	fmt.Fprintln(w, "Secrets that pods had as variables may remain in unused pages of containerd's meta.db. Erase the disk before it leaves your control.")
}

// confirmUninstall asks the user.
func confirmUninstall(c *cobra.Command, p process) bool {
	fmt.Fprint(p.stdout, "Continue? [yes/no] ")
	answer, _ := bufio.NewReader(c.InOrStdin()).ReadString('\n') // "" without a terminal
	return strings.EqualFold(strings.TrimSpace(answer), "yes")
}
