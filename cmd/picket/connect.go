package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/failover"
)

// defaultSocket is the default of picketd's api.socket.
const defaultSocket = "/run/picket/picket.sock"

// connection selects the agent that the command talks to.
type connection struct {
	flags     *genericclioptions.ConfigFlags
	lookupEnv func(string) (string, bool)
	machine   machine
	warnings  io.Writer
	// socket is the flag's value.
	socket string
	// defaultCache is the default of --cache-dir.
	defaultCache string

	// configFile is the file that `picket config` works on: that of --kubeconfig, or the default.
	configFile string
	// implicit is set if no flag and no variable has selected the endpoint.
	implicit bool
	// tunnel connects to the socket; nil when a kubeconfig is used.
	tunnel *tunnel
	// doors is nil unless the kubeconfig enables failover.
	doors *failover.Client
}

func (c *connection) getenv(name string) string {
	value, _ := c.lookupEnv(name)
	return value
}

// selectEndpoint uses the first of these that is set: --kubeconfig (or --server), --socket, --context, PICKET_SOCKET, PICKET_KUBECONFIG.
// Without any, a host uses the default socket, and another machine the default configuration file. It never uses KUBECONFIG and
// ~/.kube/config: a `picket delete` must not reach a Kubernetes cluster.
func (c *connection) selectEndpoint() {
	c.configFile = cmp.Or(*c.flags.KubeConfig, c.machine.configFile)
	if *c.flags.KubeConfig != "" {
		return
	}
	file, socket := c.getenv("PICKET_KUBECONFIG"), cmp.Or(c.socket, c.getenv("PICKET_SOCKET"))
	defaultFile := ""
	if *c.flags.Context != "" || c.machine.usesConfigFile() {
		defaultFile = c.machine.configFile
	}
	switch {
	case *c.flags.APIServer != "" && *c.flags.CertFile != "": // the flags are complete
	case *c.flags.APIServer != "", *c.flags.Context != "" && c.socket == "":
		file = cmp.Or(file, defaultFile)
	case socket != "":
		file = ""
		c.useSocket(socket)
	case file == "":
		if file, c.implicit = defaultFile, true; file == "" {
			c.useSocket(c.machine.socket)
		}
	}
	*c.flags.KubeConfig = cmp.Or(file, os.DevNull) // an explicit path prevents kubectl's default files; the null device is an empty kubeconfig
}

// prepare sets up the connection for a command. If the command needs an agent, it reports one clear error now, instead of one for every
// request.
func (c *connection) prepare(cmd *cobra.Command) error {
	c.selectEndpoint()
	if err := c.checkMachine(cmd); err != nil {
		return err
	}
	var err error
	if c.tunnel == nil && topLevelName(cmd) != "leave" { // leave concerns exactly the host that is named
		err = c.enableFailover()
	}
	if !needsAgent(cmd) {
		return nil // its requests, if any, report the errors of the kubeconfig
	}
	if err == nil {
		err = c.connect(cmd.Context())
	}
	c.warnOfKubeconfigVariable(cmd, err != nil)
	return err
}

func (c *connection) connect(ctx context.Context) error {
	switch {
	case c.tunnel != nil:
		return c.tunnel.ping(ctx)
	case c.doors == nil:
		return nil
	}
	if timeout, _ := clientcmd.ParseTimeout(*c.flags.Timeout); timeout > 0 { // enableFailover has reported an invalid value
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	err := c.doors.Connect(ctx)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no door responded within --request-timeout=%s", *c.flags.Timeout)
	}
	return err
}

// enableFailover sets doors if the cluster in the kubeconfig lists doors. --server selects exactly one host.
func (c *connection) enableFailover() error {
	if *c.flags.APIServer != "" {
		return nil
	}
	path, loader := *c.flags.KubeConfig, c.flags.ToRawKubeConfigLoader()
	raw, err := loader.RawConfig()
	selected := raw.Contexts[cmp.Or(*c.flags.Context, raw.CurrentContext)]
	switch {
	case selected == nil && path == c.machine.configFile && (err == nil || errors.Is(err, fs.ErrNotExist)):
		return noContextError(path, &raw, cmp.Or(*c.flags.Context, raw.CurrentContext))
	case selected == nil || raw.Clusters[cmp.Or(*c.flags.ClusterName, selected.Cluster)] == nil:
		return nil // kubectl reports what is wrong
	}
	listed, err := failover.Listed(raw.Clusters[cmp.Or(*c.flags.ClusterName, selected.Cluster)])
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	} else if len(listed) == 0 {
		return nil
	}
	base, err := loader.ClientConfig()
	if err == nil {
		c.doors = failover.New(base, listed, cmp.Or(*c.flags.CacheDir, c.defaultCache), c.warnings)
	}
	return err
}

// configure directs a client to the selected endpoint.
func (c *connection) configure(config *rest.Config) *rest.Config {
	switch {
	case c.tunnel != nil:
		config.Dial, config.Proxy = c.tunnel.dialContext, c.tunnel.proxyURL
	case c.doors != nil:
		c.doors.Configure(config)
	}
	return config
}

// useSocket sets the connection to a unix socket. Each socket has its own discovery cache, because two agents may serve different APIs.
func (c *connection) useSocket(socket string) {
	c.tunnel = &tunnel{socket: socket}
	*c.flags.APIServer = "http://" + socketHost
	if *c.flags.CacheDir == c.defaultCache {
		*c.flags.CacheDir = filepath.Join(c.defaultCache, url.PathEscape(socket))
	}
}

// cacheDir returns the directory for the cache of discovery and OpenAPI responses. Without a home directory there is no cache:
// nothing can be created below /dev/null, and kubectl ignores the errors.
func cacheDir() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.DevNull
	}
	return filepath.Join(dir, "picket")
}

// withRESTClient returns the RunE of a command that sends requests to picket's own API paths.
func withRESTClient(f cmdutil.Factory, run func(ctx context.Context, client *rest.RESTClient, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		client, err := f.RESTClient()
		if err != nil {
			return err
		}
		return run(cmd.Context(), client, args)
	}
}

func listNodes(ctx context.Context, f cmdutil.Factory) ([]corev1.Node, error) {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return nodes.Items, nil
}
