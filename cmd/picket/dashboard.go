package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os/exec"
	goruntime "runtime"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/dashboard"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

func newDashboardCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	port, open := 0, false
	cmd := &cobra.Command{
		Use:                   "dashboard [--port=PORT] [--open]",
		DisableFlagsInUseLine: true,
		Short:                 "Open a live view of the fleet in a browser",
		Long: templates.LongDesc(`
			Serve a web dashboard with a live view of the fleet.

			The command prints a link and serves the dashboard until you press Ctrl-C. The dashboard is reachable only from this
			machine, and only with that link. It has the same permissions as your other picket commands.`),
		Example: templates.Examples(`
			# Start the dashboard
			picket dashboard

			# Start the dashboard on a host, and view it in the browser of your own machine
			ssh -t -L 9748:localhost:9748 root@host-01 picket dashboard --port=9748`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, err := f.ToRESTConfig()
			if err != nil {
				return err
			}
			listener, err := listenLocally(port)
			if err != nil {
				return err
			}
			if !cmd.Flags().Changed("open") {
				open = goruntime.GOOS != "linux" && printers.IsTerminal(streams.Out)
			}
			return serveDashboard(cmd.Context(), config, listener, open, streams)
		},
	}
	cmd.Flags().IntVar(&port, "port", port, fmt.Sprintf("The port to listen on at 127.0.0.1 (default %d, or a free port if that port is in use).", wellknown.DashboardPort))
	cmd.Flags().BoolVar(&open, "open", false, "If true, open the link in the default browser. This is the default in a terminal on macOS and Windows.")
	return cmd
}

// listenLocally listens on the loopback interface. If port is 0, it tries the default port, with which URLs also work on a
// colleague's machine, and then any free port.
func listenLocally(port int) (net.Listener, error) {
	listen := func(port int) (net.Listener, error) {
		return net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	}
	if port != 0 {
		listener, err := listen(port)
		if err != nil {
			err = fmt.Errorf("cannot serve the dashboard: %w; choose another --port", err)
		}
		return listener, err
	}
	if listener, err := listen(wellknown.DashboardPort); err == nil {
		return listener, nil
	}
	return listen(0)
}

func serveDashboard(ctx context.Context, config *rest.Config, listener net.Listener, open bool, streams genericiooptions.IOStreams) error {
	defer listener.Close()
	config.DisableCompression = config.Dial != nil // the socket is on this machine
	transport, err := rest.TransportFor(config)
	if err != nil {
		return err
	}
	base, _, err := rest.DefaultServerURL(config.Host, "", schema.GroupVersion{}, rest.IsConfigTransportTLS(*config))
	if err != nil {
		return err
	}
	session, api := dashboard.NewSession(), dashboard.API{Base: base, RoundTripper: transport}
	server := &http.Server{
		Handler:           session.Guard(dashboard.New(api, nil)),
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog: log.New(io.Discard, "", 0), // the only client is the user's browser
	}
	defer func() { _ = server.Close() }() // the command ends
	link := fmt.Sprintf("http://%s%s", listener.Addr(), session.Path())
	if _, err := fmt.Fprintf(streams.Out, "The dashboard is at %s\nPress Ctrl-C to stop it.\n", link); err != nil {
		return err
	}
	if open {
		go openBrowser(link, streams.ErrOut)
	}
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// openBrowser may block until the browser exits.
func openBrowser(link string, warnings io.Writer) {
	cmd := exec.Command("xdg-open", link)
	switch goruntime.GOOS {
	case "darwin":
		cmd = exec.Command("open", link)
	case "windows":
		cmd = exec.Command("rundll32", "url.dll,FileProtocolHandler", link)
	}
	if err := cmd.Run(); err != nil {
		fmt.Fprintf(warnings, "Warning: cannot open a browser: %v; open the link manually\n", err)
	}
}
