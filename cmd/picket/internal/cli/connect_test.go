package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/agent/api/apitest"
)

func TestChoose(t *testing.T) {
	config := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(config, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	laptop := &machine{socket: defaultSocket, hostPaths: []string{config + ".missing"}, configFile: config}
	host := &machine{socket: defaultSocket, hostPaths: []string{config + ".missing", filepath.Dir(config)}, configFile: config}
	for _, c := range []struct {
		name                                string
		kubeconfig, server, socket, context string // flags
		machine                             *machine
		env                                 map[string]string
		wantFile, wantSocket                string
	}{
		{name: "nothing said", wantFile: os.DevNull, wantSocket: defaultSocket},
		{name: "KUBECONFIG does not count", env: map[string]string{"KUBECONFIG": "/k"}, wantFile: os.DevNull, wantSocket: defaultSocket},
		{name: "file by environment", env: map[string]string{"PICKET_KUBECONFIG": "/p"}, wantFile: "/p"},
		{
			name: "socket before file", env: map[string]string{"PICKET_KUBECONFIG": "/p", "PICKET_SOCKET": "/e"},
			wantFile: os.DevNull, wantSocket: "/e",
		},
		{name: "flag before environment", socket: "/s", env: map[string]string{"PICKET_SOCKET": "/e"}, wantFile: os.DevNull, wantSocket: "/s"},
		{name: "kubeconfig before all", kubeconfig: "/k", socket: "/s", env: map[string]string{"PICKET_KUBECONFIG": "/p"}, wantFile: "/k"},
		{name: "another host of the same fleet", server: "https://b:9746", env: map[string]string{"PICKET_KUBECONFIG": "/p"}, wantFile: "/p"},
		{name: "server without a file", server: "https://b:9746", wantFile: os.DevNull},
		{name: "a laptop uses its file", machine: laptop, wantFile: config},
		{name: "a host keeps its socket", machine: host, wantFile: os.DevNull, wantSocket: defaultSocket},
		{name: "a host with --context", machine: host, context: "prod", env: map[string]string{"PICKET_SOCKET": "/e"}, wantFile: config},
		{name: "a host with --server", machine: host, server: "https://b:9746", wantFile: os.DevNull},
		{name: "a laptop with --server", machine: laptop, server: "https://b:9746", wantFile: config},
		{name: "socket before the default file", machine: laptop, env: map[string]string{"PICKET_SOCKET": "/e"}, wantFile: os.DevNull, wantSocket: "/e"},
		{name: "file before the default file", machine: laptop, env: map[string]string{"PICKET_KUBECONFIG": "/p"}, wantFile: "/p"},
		{name: "a context of that file", machine: laptop, context: "prod", env: map[string]string{"PICKET_KUBECONFIG": "/p"}, wantFile: "/p"},
		{name: "no default socket", machine: &machine{}, wantFile: os.DevNull},
	} {
		flags := genericclioptions.NewConfigFlags(true)
		*flags.KubeConfig, *flags.APIServer, *flags.Context = c.kubeconfig, c.server, c.context
		conn := &Connection{Flags: flags, socket: c.socket, lookupEnv: func(name string) (string, bool) {
			value, ok := c.env[name]
			return value, ok
		}}
		conn.machine = *cmp.Or(c.machine, &machine{socket: defaultSocket})
		conn.selectEndpoint()
		socket := ""
		if conn.tunnel != nil {
			socket = conn.tunnel.socket
		}
		if *flags.KubeConfig != c.wantFile || socket != c.wantSocket {
			t.Errorf("%s: file %q and socket %q, want %q and %q", c.name, *flags.KubeConfig, socket, c.wantFile, c.wantSocket)
		}
		if c.server != "" && *flags.APIServer != c.server {
			t.Errorf("%s: the server became %q", c.name, *flags.APIServer)
		}
	}
}

// TestPrepareOnALaptop checks what a machine without picketd says before a command runs.
func TestPrepareOnALaptop(t *testing.T) {
	fleet := apitest.Start(t).Kubeconfig(t, "ana", apitest.Admins)
	kubernetes := apitest.Start(t).Kubeconfig(t, "ana", "system:masters")
	for _, c := range []struct{ command, config, variable, wantError, wantWarning string }{
		{command: "get", wantError: "no fleet is configured: add one with picket config add"},
		{command: "get", variable: kubernetes, wantError: "no fleet is configured", wantWarning: "ignores KUBECONFIG"},
		{command: "get", config: fleet, variable: kubernetes},
		{command: "get", config: fleet, variable: kubernetes + string(filepath.ListSeparator) + fleet, wantWarning: "ignores KUBECONFIG and uses " + fleet},
		{command: "cluster-info", config: fleet, variable: kubernetes, wantWarning: "ignores KUBECONFIG"},
		{command: "pki", variable: fleet},
		{command: "join", wantError: "picketd runs only on Linux"},
		{command: "init", config: fleet, wantError: "picketd runs only on Linux"},
		{command: "leave", config: fleet, wantError: "picket delete node"},
	} {
		var warnings strings.Builder
		conn := &Connection{
			Flags: genericclioptions.NewConfigFlags(true), machine: machine{configFile: c.config}, warnings: &warnings,
			lookupEnv: func(name string) (string, bool) { return map[string]string{"KUBECONFIG": c.variable}[name], true },
		}
		cmd := &cobra.Command{Use: c.command}
		cmd.SetContext(t.Context())
		new(cobra.Command).AddCommand(cmd)
		if err := conn.prepare(cmd); (err == nil) != (c.wantError == "") || !strings.Contains(fmt.Sprint(err), c.wantError) {
			t.Errorf("%+v: %v", c, err)
		}
		if got := warnings.String(); (got == "") != (c.wantWarning == "") || !strings.Contains(got, c.wantWarning) {
			t.Errorf("%+v: the warning is %q", c, got)
		}
	}
}

// With client-go's default, each object of a command would take 0.2 seconds.
func TestClientsHaveNoRateLimit(t *testing.T) {
	conn := NewConnection(genericiooptions.NewTestIOStreamsDiscard(), func(string) (string, bool) { return "", false })
	conn.socket = filepath.Join(t.TempDir(), "picket.sock")
	conn.selectEndpoint()
	client, err := cmdutil.NewFactory(conn.Flags).KubernetesClientSet()
	if err != nil {
		t.Fatal(err)
	}
	if limiter := client.AppsV1().RESTClient().GetRateLimiter(); limiter != nil {
		t.Errorf("the client sends at most %v requests per second", limiter.QPS())
	}
}
