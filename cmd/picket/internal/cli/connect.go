package cli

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
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/credentials"
	"github.com/picketd/picket/cmd/picket/internal/failover"
)

// defaultSocket is the default of picketd's api.socket.
const defaultSocket = "/run/picket/picket.sock"

// Connection selects the agent that the command talks to.
type Connection struct {
	Flags     *genericclioptions.ConfigFlags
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
	// plugin is nil unless the kubeconfig has a credential plugin, and the command logs in with it or has doors.
	plugin   *credentials.Plugin
	refusals credentials.Refusals
}

// NewConnection returns a connection with kubectl's flags. It opens nothing before a command runs.
func NewConnection(streams genericiooptions.IOStreams, lookupEnv func(string) (string, bool)) *Connection {
	flags := genericclioptions.NewConfigFlags(true).WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(streams)
	// Callers are identified by their certificate or by the socket's mode. An impersonated user has only a name and groups.
	flags.BearerToken, flags.ImpersonateUID, flags.ImpersonateUserExtra = nil, nil, nil
	*flags.CacheDir = cacheDir()
	conn := &Connection{Flags: flags, lookupEnv: lookupEnv, machine: thisMachine(), warnings: streams.ErrOut, defaultCache: *flags.CacheDir}
	flags.WithWrapConfigFn(conn.configure)
	return conn
}

// AddFlags adds --socket to kubectl's flags.
func (c *Connection) AddFlags(root *cobra.Command) {
	root.PersistentFlags().StringVar(&c.socket, "socket", "", "Path to the Unix socket of the agent (also PICKET_SOCKET; default "+defaultSocket+")")
	root.PersistentFlags().Lookup("kubeconfig").Usage = "Path to a kubeconfig file, to connect to a door over the network instead of the local socket (also PICKET_KUBECONFIG)"
}

// UsesSocket reports whether the command connects to a unix socket.
func (c *Connection) UsesSocket() bool { return c.tunnel != nil }

func (c *Connection) getenv(name string) string {
	value, _ := c.lookupEnv(name)
	return value
}

// selectEndpoint uses the first of these that is set: --kubeconfig (or --server), --socket, --context, PICKET_SOCKET, PICKET_KUBECONFIG.
// Without any, a host uses the default socket, and another machine the default configuration file. It never uses KUBECONFIG and
// ~/.kube/config: a `picket delete` must not reach a Kubernetes cluster.
func (c *Connection) selectEndpoint() {
	c.configFile = cmp.Or(*c.Flags.KubeConfig, c.machine.configFile)
	if *c.Flags.KubeConfig != "" {
		return
	}
	file, socket := c.getenv("PICKET_KUBECONFIG"), cmp.Or(c.socket, c.getenv("PICKET_SOCKET"))
	defaultFile := ""
	if *c.Flags.Context != "" || c.machine.usesConfigFile() {
		defaultFile = c.machine.configFile
	}
	switch {
	case *c.Flags.APIServer != "" && *c.Flags.CertFile != "": // the flags are complete
	case *c.Flags.APIServer != "", *c.Flags.Context != "" && c.socket == "":
		file = cmp.Or(file, defaultFile)
	case socket != "":
		file = ""
		c.useSocket(socket)
	case file == "":
		file, c.implicit = defaultFile, true
		if file == "" {
			c.useSocket(c.machine.socket)
		}
	}
	*c.Flags.KubeConfig = cmp.Or(file, os.DevNull) // an explicit path prevents kubectl's default files; the null device is an empty kubeconfig
}

// prepare sets up the connection for a command. If the command needs an agent, it reports one clear error now, instead of one for every
// request.
func (c *Connection) prepare(cmd *cobra.Command) error {
	c.selectEndpoint()
	if err := errors.Join(CheckFileSize(*c.Flags.KubeConfig), checkTemplateSize(cmd)); err != nil {
		return err
	}
	if err := c.checkMachine(cmd); err != nil {
		return err
	}
	var err error
	if c.tunnel == nil && topLevelName(cmd) != "leave" { // leave concerns exactly the host that is named
		err = c.enableFailover()
	}
	if c.doors != nil || needsAgent(cmd) {
		c.findPlugin()
	}
	if !needsAgent(cmd) {
		return nil // its requests, if any, report the errors of the kubeconfig
	}
	if err == nil && c.tunnel == nil {
		err = c.checkExpiry(time.Now())
	}
	if err == nil && c.plugin != nil {
		err = c.plugin.LogIn() // before any timeout runs
	}
	if err == nil {
		err = c.connect(cmd.Context())
	}
	c.warnOfKubeconfigVariable(cmd, err != nil)
	return err
}

// findPlugin sets plugin. The command's requests report the errors of the kubeconfig.
func (c *Connection) findPlugin() {
	if c.tunnel != nil {
		return
	}
	if config, err := c.Flags.ToRawKubeConfigLoader().ClientConfig(); err == nil {
		c.plugin = credentials.PluginOf(config)
	}
}

// endRefusedWaits makes the program exit when it can no longer watch what it waits for. client-go would try again for ever.
func (c *Connection) endRefusedWaits() {
	c.refusals.OnFinal(func(err error) {
		cmdutil.CheckErr(fmt.Errorf("cannot wait any longer: %v\nWhat has begun on the fleet continues. To see its state, run: picket status", err))
	})
}

func (c *Connection) connect(ctx context.Context) error {
	switch {
	case c.tunnel != nil:
		return c.tunnel.ping(ctx)
	case c.doors == nil:
		return nil
	}
	if timeout, _ := clientcmd.ParseTimeout(*c.Flags.Timeout); timeout > 0 { // enableFailover has reported an invalid value
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	err := c.doors.Connect(ctx)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no door responded within --request-timeout=%s", *c.Flags.Timeout)
	}
	return err
}

// enableFailover sets doors if the cluster in the kubeconfig lists doors. --server selects exactly one host.
func (c *Connection) enableFailover() error {
	if *c.Flags.APIServer != "" {
		return nil
	}
	path, loader := *c.Flags.KubeConfig, c.Flags.ToRawKubeConfigLoader()
	raw, err := loader.RawConfig()
	selected := raw.Contexts[cmp.Or(*c.Flags.Context, raw.CurrentContext)]
	switch {
	case selected == nil && path == c.machine.configFile && (err == nil || errors.Is(err, fs.ErrNotExist)):
		return noContextError(path, &raw, cmp.Or(*c.Flags.Context, raw.CurrentContext))
	case selected == nil || raw.Clusters[cmp.Or(*c.Flags.ClusterName, selected.Cluster)] == nil:
		return nil // kubectl reports what is wrong
	}
	listed, err := failover.Listed(raw.Clusters[cmp.Or(*c.Flags.ClusterName, selected.Cluster)])
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	} else if len(listed) == 0 {
		return nil
	}
	base, err := loader.ClientConfig()
	if err == nil {
		c.doors = failover.New(base, listed, cmp.Or(*c.Flags.CacheDir, c.defaultCache), c.warnings)
	}
	return err
}

// configure directs a client to the selected endpoint.
func (c *Connection) configure(config *rest.Config) *rest.Config {
	config.QPS = -1 // client-go's default is 5 requests per second. Each command limits how many it sends at a time
	switch {
	case c.tunnel != nil:
		config.Dial, config.Proxy = c.tunnel.dialContext, c.tunnel.proxyURL
	case c.doors != nil:
		c.doors.Configure(config)
	}
	if c.plugin != nil {
		c.plugin.Configure(config)
	}
	if c.tunnel == nil {
		c.refusals.Configure(config)
	}
	return config
}

// useSocket sets the connection to a unix socket. Each socket has its own discovery cache, because two agents may serve different APIs.
func (c *Connection) useSocket(socket string) {
	c.tunnel = &tunnel{socket: socket}
	*c.Flags.APIServer = "http://" + socketHost
	if *c.Flags.CacheDir == c.defaultCache {
		*c.Flags.CacheDir = filepath.Join(c.defaultCache, url.PathEscape(socket))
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

// WithRESTClient returns the RunE of a command that sends requests to picket's own API paths.
func WithRESTClient(f cmdutil.Factory, run func(ctx context.Context, client *rest.RESTClient, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		client, err := f.RESTClient()
		if err != nil {
			return err
		}
		return run(cmd.Context(), client, args)
	}
}

// ListNodes returns all hosts.
func ListNodes(ctx context.Context, f cmdutil.Factory) ([]corev1.Node, error) {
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
