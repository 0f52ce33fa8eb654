package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/agent/daemonset"
)

const (
	pathImages = "/picket.io/v1/images"
	pathPull   = pathImages + "/pull"
)

// newImageCommand returns the commands for images, which Kubernetes leaves to each host.
func newImageCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:                   "image COMMAND",
		DisableFlagsInUseLine: true,
		Short:                 "Bring images to hosts, and see which host has which",
		Long:                  "Bring images to hosts, and see which host has which.",
		Run:                   cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	cmd.AddCommand(newImageImport(f, streams), newImageList(f, streams), newImagePull(f, streams))
	return cmd
}

func newImageImport(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "import (FILE... | -)",
		DisableFlagsInUseLine: true,
		Short:                 "Bring the images of an archive to this host",
		Long: templates.LongDesc(`
			Bring the images of an archive to this host, where no registry can be reached.

			The archives are those of docker save, or OCI layouts in a tar file; they may be compressed with gzip or zstd. Pods that wait for one
			of the images start. A daemon set that runs an image of the same name already goes on with that one until it is restarted.

			The host is the one that the command talks to: this one, or with a kubeconfig the first door that answers. --server selects another.`),
		Example: templates.Examples(`
			# Bring two images that were saved elsewhere
			picket image import app.tar proxy.tar.gz

			# Bring one from a machine with docker
			docker save app:1.4 | picket image import -`),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmdutil.UsageErrorf(cmd, "at least one file is needed")
			}
			client, err := f.RESTClient()
			if err != nil {
				return err
			}
			for _, path := range args {
				if err := importImages(cmd.Context(), client, path, streams); err != nil {
					return fmt.Errorf("%s: %w", path, explainNotFound(err))
				}
			}
			return nil
		},
	}
}

func importImages(ctx context.Context, client *rest.RESTClient, path string, streams genericiooptions.IOStreams) error {
	request := client.Post().AbsPath(pathImages).SetHeader("Content-Type", "application/x-tar")
	var archive io.Reader = streams.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return errors.Unwrap(err) // the caller adds the path
		}
		defer f.Close()
		switch info, err := f.Stat(); {
		case err != nil:
			return err
		case info.IsDir():
			return errors.New("it is a directory: name the archives in it")
		case info.Mode().IsRegular():
			request.Param("size", strconv.FormatInt(info.Size(), 10))
		}
		archive = f
	}
	return printStatusMessage(request.Body(archive).Do(ctx), streams.Out)
}

func newImageList(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "list",
		Aliases:               []string{"ls"},
		DisableFlagsInUseLine: true,
		Short:                 "Show the images of all daemon sets, and which hosts run them",
		Long: templates.LongDesc(`
			Show the images of all daemon sets, and which hosts run them.

			PREPARED are the hosts that have an image and run no container with it, such as one that was pulled ahead or imported. LACKING are
			the hosts whose pod cannot get its images. With -o json all hosts are named.

			With -o wide FROM HOSTS says how much of an image hosts got from each other, and FROM REGISTRIES how much from registries. Pulls by
			earlier releases are not in it. With -o json each host has its own figures.`),
		Example: templates.Examples(`
			# Which host runs which image?
			picket image list

			# How much of app has each host got from where?
			picket image list -o jsonpath='{range .items[?(@.reference=="app:1.5")].received[*]}{.host} {.fromHosts} {.fromRegistries}{"\n"}{end}'`),
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: withRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			request, wide := client.Get().AbsPath(pathImages), *output.OutputFormat == "wide"
			if output.OutputFlagSpecified() {
				request.Param("received", "true")
			}
			var answer json.RawMessage
			if err := decodeResponse(request.Do(ctx), &answer); err != nil {
				return err
			}
			if output.OutputFlagSpecified() && !wide {
				return printAs(output, map[string]any{"apiVersion": "picket.io/v1", "kind": "ImageList", "items": answer}, streams.Out)
			}
			var list []daemonset.FleetImage
			if err := json.Unmarshal(answer, &list); err != nil {
				return fmt.Errorf("cannot read the host's answer: %w", err)
			}
			return printImageList(list, wide, streams.Out)
		}),
	}
	addWideOutput(cmd, output)
	return cmd
}

func printImageList(list []daemonset.FleetImage, wide bool, out io.Writer) error {
	head := "IMAGE\tDIGEST\tDAEMON SETS\tRUNNING\tPREPARED\tLACKING"
	if wide {
		head += "\tFROM HOSTS\tFROM REGISTRIES"
	}
	rows := []string{head}
	for _, i := range list {
		cells := []string{i.Reference, orNone(i.Digest), orNone(strings.Join(i.DaemonSets, ",")), hostsCell(i.Running), hostsCell(i.Prepared), hostsCell(i.Lacking)}
		if wide {
			cells = append(cells, receivedCells(i.Received)...)
		}
		rows = append(rows, strings.Join(cells, "\t"))
	}
	return printTable(out, rows...)
}

// receivedCells sums what hosts got from each other and from registries.
func receivedCells(received []daemonset.ReceivedImage) []string {
	if len(received) == 0 { // not known
		return []string{orNone(""), orNone("")}
	}
	var hosts, registries int64
	for _, r := range received {
		hosts, registries = hosts+r.FromHosts, registries+r.FromRegistries
	}
	return []string{fmt.Sprintf("%.1f MB", float64(hosts)/1e6), fmt.Sprintf("%.1f MB", float64(registries)/1e6)}
}

// hostsCell returns the number of hosts and the first few names.
func hostsCell(hosts []string) string {
	if len(hosts) == 0 {
		return orNone("")
	}
	return fmt.Sprintf("%d (%s)", len(hosts), daemonset.Named(hosts))
}

func newImagePull(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	hosts := ""
	cmd := &cobra.Command{
		Use:                   "pull IMAGE [--hosts=SELECTOR]",
		DisableFlagsInUseLine: true,
		Short:                 "Have hosts pull an image before a change needs it",
		Long: templates.LongDesc(`
			Have hosts pull an image before a change needs it.

			All hosts pull what the name means now. A line for each host says how that went; the exit code is 1 if one of them has failed. For a
			private registry, the imagePullSecrets of daemon sets are used that are on the host.`),
		Example: templates.Examples(`
			# Prepare all hosts for the next version
			picket image pull registry.example.com/app:1.5

			# Prepare the hosts with SSDs
			picket image pull registry.example.com/app:1.5 --hosts=disktype=ssd`),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cmdutil.UsageErrorf(cmd, "one image is needed, not %d", len(args))
			}
			if _, err := labels.Parse(hosts); err != nil {
				return cmdutil.UsageErrorf(cmd, "--hosts is no label selector: %v", err)
			}
			client, err := f.RESTClient()
			if err != nil {
				return err
			}
			return pullImage(cmd.Context(), client, args[0], hosts, escapingWriter{streams.Out})
		},
	}
	cmd.Flags().StringVar(&hosts, "hosts", "", "Label selector of the hosts, as in picket get nodes -l; all hosts if it is empty.")
	return cmd
}

func pullImage(ctx context.Context, client *rest.RESTClient, image, hosts string, out io.Writer) error {
	answer, err := client.Post().AbsPath(pathPull).Param("image", image).Param("hosts", hosts).Stream(ctx)
	if err != nil {
		return explainNotFound(err)
	}
	defer answer.Close()
	failed, all := 0, 0
	for lines := json.NewDecoder(answer); ; all++ {
		var on struct {
			Host, Digest, Error string
			Pulled              bool
		}
		if err := lines.Decode(&on); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("the host's answer is cut off: %w", err)
		}
		how := "has it already"
		switch {
		case on.Error != "":
			how = "failed: " + on.Error
			failed++
		case on.Pulled:
			how = "pulled " + on.Digest
		}
		if _, err := fmt.Fprintf(out, "%s %s\n", on.Host, how); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d hosts did not pull %s", failed, all, image)
	}
	return nil
}
