package main

import (
	"context"
	"net/url"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// defaultSocket is the default of picketd's api.socket.
const defaultSocket = "/run/picket/picket.sock"

// connection selects the agent that the command talks to.
type connection struct {
	flags     *genericclioptions.ConfigFlags
	lookupEnv func(string) (string, bool)
	// socket is the flag's value.
	socket string
	// defaultCache is the default of --cache-dir.
	defaultCache string
	// tunnel connects to the socket; nil when a kubeconfig is used.
	tunnel *tunnel
}

// selectEndpoint uses the first of these that is set: --kubeconfig (or --server), --socket or PICKET_SOCKET, PICKET_KUBECONFIG, the default
// socket. It never reads KUBECONFIG and ~/.kube/config: a `picket delete` must not reach a Kubernetes cluster.
func (c *connection) selectEndpoint() {
	if *c.flags.KubeConfig == "" {
		*c.flags.KubeConfig = os.DevNull // an explicit path prevents the default files; this one is an empty kubeconfig
		file, _ := c.lookupEnv("PICKET_KUBECONFIG")
		socket := c.socket
		if socket == "" {
			socket, _ = c.lookupEnv("PICKET_SOCKET")
		}
		switch {
		case *c.flags.APIServer != "":
			if file != "" {
				*c.flags.KubeConfig = file
			}
		case socket != "":
			c.useSocket(socket)
		case file != "":
			*c.flags.KubeConfig = file
		default:
			c.useSocket(defaultSocket)
		}
	}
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
