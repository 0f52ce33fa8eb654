package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"

	"github.com/spf13/cobra"
)

// machine describes where the command runs. It determines the endpoint if the user selects none.
type machine struct {
	// socket is the default socket; "" on systems on which picketd does not run.
	socket string
	// hostPaths are the files of picketd. If one of them exists the machine is a host, also while picketd is stopped.
	hostPaths []string
	// configFile is the default configuration file; "" without a home directory.
	configFile string
}

func thisMachine() (m machine) {
	if goruntime.GOOS == "linux" {
		m.socket, m.hostPaths = defaultSocket, []string{filepath.Dir(defaultSocket), "/etc/picket", "/var/lib/picket"}
	}
	if dir, err := os.UserConfigDir(); err == nil {
		m.configFile = filepath.Join(dir, "picket", "config")
	}
	return m
}

func (m machine) isHost() bool {
	return slices.ContainsFunc(m.hostPaths, func(path string) bool {
		_, err := os.Lstat(path)
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// usesConfigFile reports whether the configuration file applies without --context. On a host it never does: a script that uses the socket
// must not reach another fleet because its user has added a context.
func (m machine) usesConfigFile() bool {
	_, err := os.Stat(m.configFile)
	return err == nil && !m.isHost()
}

// topLevelName returns "pki" for `picket pki init`.
func topLevelName(cmd *cobra.Command) string {
	for cmd.HasParent() && cmd.Parent().HasParent() {
		cmd = cmd.Parent()
	}
	return cmd.Name()
}

// checkMachine refuses the commands that concern "this host" where there is none.
func (c *Connection) checkMachine(cmd *cobra.Command) error {
	name := topLevelName(cmd)
	setsUp := name == "init" || name == "join" || name == "reset"
	usesContext := *c.Flags.KubeConfig == c.machine.configFile && *c.Flags.APIServer == ""
	switch {
	case name == "leave" && usesContext:
		return errors.New("picket leave removes the host that it connects to, but a context refers to a whole fleet: " +
			"run it on that host without --context, or use picket delete node NAME")
	case setsUp && c.machine.socket == "":
		return fmt.Errorf("picket %s sets up the machine that it runs on, but picketd runs only on Linux: run it on the host, for example with ssh", name)
	case setsUp && c.implicit && c.tunnel == nil:
		return fmt.Errorf("picket %s sets up the machine that it runs on, but picketd has never run here: install and start it, or run the command on the host", name)
	}
	return nil
}

// warnOfKubeconfigVariable reports that KUBECONFIG is ignored, if the user may expect otherwise. Many users always have it set for
// Kubernetes. So it warns only if they have selected nothing else, and the variable names a fleet or there is no connection.
func (c *Connection) warnOfKubeconfigVariable(cmd *cobra.Command, failed bool) {
	files := filepath.SplitList(c.getenv("KUBECONFIG"))
	if len(files) == 0 || !c.implicit || (!failed && cmd.Name() != "cluster-info" && !slices.ContainsFunc(files, isFleetKubeconfig)) {
		return
	}
	used := ""
	switch {
	case c.tunnel == nil:
		used = " and uses " + c.configFile
	case !failed:
		used = " and uses the agent of this host"
	}
	fmt.Fprintf(c.warnings, "Warning: picket ignores KUBECONFIG%s. To use a fleet's kubeconfig, set PICKET_KUBECONFIG or run picket config add FILE.\n", used)
}

func isFleetKubeconfig(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // reading a pipe would empty it
		return false
	}
	_, err := readFleetEntry(path, nil, "")
	return err == nil
}

// DefaultConfigFile returns the file that picket config works on; "" without a home directory.
func DefaultConfigFile() string { return thisMachine().configFile }
