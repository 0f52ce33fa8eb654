package main

import (
	"bufio"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/picketd/picket/agent"
)

func newUninstallCommand(s *configSource, p process) *cobra.Command {
	yes := false
	c := &cobra.Command{
		Use:   "uninstall",
		Short: "End all pods of this host and remove everything that picket has made on it",
		Long: `End all pods of this host and remove everything that picket has made on it: images, bridge, firewall rules, logs, runDir, and
dataDir with its Secrets and their key. The configuration says where these are. The programs, the configuration, certificates and manifests stay.

Stop picketd first: systemctl disable --now picketd. To run the pods' preStop hooks, and to take this host out of its fleet, say
picket leave before that.`,
		Args: cobra.NoArgs,
	}
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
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
			return errors.New("cannot uninstall: the configuration says what to remove, and it has errors")
		}
		config := l.config
		fmt.Fprintf(p.stdout, "This ends all pods of %s and removes their images, network and logs, %s, and %s with all Secrets.\n", config.Node.Name, config.RunDir, config.DataDir)
		if !yes && !confirmUninstall(c, p) {
			return errors.New("nothing is removed: answer yes, or add --yes")
		}
		config.Logger = slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
		if err := p.uninstall(c.Context(), config); errors.Is(err, agent.ErrInUse) {
			return errors.New("picketd is running, and would start the pods again. Stop it first: systemctl disable --now picketd")
		} else if err != nil {
			return fmt.Errorf("not everything is removed; the same command goes on: %w", err)
		}
		fmt.Fprintln(p.stdout, "Removed.")
		if len(config.Cluster.Join) > 0 {
			fmt.Fprintf(p.stdout, "If this host has not left its fleet, say on another host: picket delete node %s\n", config.Node.Name)
		}
		return nil
	}
	return c
}

// confirmUninstall asks the user.
func confirmUninstall(c *cobra.Command, p process) bool {
	fmt.Fprint(p.stdout, "Go on? [yes/no] ")
	answer, _ := bufio.NewReader(c.InOrStdin()).ReadString('\n') // "" without a terminal
	return strings.EqualFold(strings.TrimSpace(answer), "yes")
}
