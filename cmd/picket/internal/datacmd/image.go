package datacmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// NewImageCommand returns the commands for images, which Kubernetes leaves to each host.
func NewImageCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:                   "image COMMAND",
		DisableFlagsInUseLine: true,
		Short:                 "Import, pull, list and remove container images",
		Long: templates.LongDesc(`
			Import container images from archives, pull images before a rollout needs them, list which hosts have which images, and
			remove unused images.`),
		Example: templates.Examples(`
			# List the images of all DaemonSets
			picket image list

			# Import an image without a registry
			picket image import app.tar`),
		Run: cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	cmd.AddCommand(newImageImport(f, streams), newImageList(f, streams), newImagePull(f, streams), newImageRemove(f, streams), newImagePrune(f, streams))
	return cmd
}

func newImageImport(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "import (FILE... | -)",
		DisableFlagsInUseLine: true,
		Short:                 "Import images from an archive",
		Long: templates.LongDesc(`
			Import container images from an archive into one host, for example when no registry is reachable.

			An archive is the output of docker save, or an OCI layout in a tar file. It may be compressed with gzip or zstd. Pods that
			are waiting for one of the images then start. A DaemonSet that already runs an image of the same name keeps the old image
			until you restart the DaemonSet.

			The images go to the host that picket is connected to: the local host, or with a kubeconfig the first door that responds.
			Use --server to select another host.`),
		Example: templates.Examples(`
			# Import two archives
			picket image import app.tar proxy.tar.gz

			# Import an image from Docker
			docker save app:1.4 | picket image import -`),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmdutil.UsageErrorf(cmd, "at least one FILE is required")
			}
			client, err := f.RESTClient()
			if err != nil {
				return err
			}
			for _, path := range args {
				if err := importImages(cmd.Context(), client, path, streams); err != nil {
					return fmt.Errorf("%s: %w", path, err)
				}
			}
			return nil
		},
	}
}

func importImages(ctx context.Context, client *rest.RESTClient, path string, streams genericiooptions.IOStreams) error {
	var size int64
	archive := streams.In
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
			return errors.New("is a directory: pass the archive files instead")
		case info.Mode().IsRegular():
			size = info.Size()
		}
		archive = f
	}
	return cli.ImportImages(ctx, client, archive, size, streams.Out)
}

func newImageList(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "list",
		Aliases:               []string{"ls"},
		DisableFlagsInUseLine: true,
		Short:                 "List the images of all DaemonSets and the hosts that have them",
		Long: templates.LongDesc(`
			List the images of all DaemonSets and the hosts that have them.

			RUNNING shows the hosts that run the image. PREPARED shows the hosts that have the image but do not run it, for example
			after picket image pull or picket image import. LACKING shows the hosts whose pod cannot get its images.

			With -o wide, FROM HOSTS shows how much of an image was downloaded from other hosts, and FROM REGISTRIES how much from
			registries. Pulls by earlier releases are not counted. With -o json, the output lists all hosts, each with its own figures.`),
		Example: templates.Examples(`
			# List the images
			picket image list

			# Show how many bytes of app:1.5 each host downloaded from other hosts and from registries
			picket image list -o jsonpath='{range .items[?(@.reference=="app:1.5")].received[*]}{.host} {.fromHosts} {.fromRegistries}{"\n"}{end}'`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			wide := *output.OutputFormat == "wide"
			answer, err := cli.RequestImages(ctx, client, output.OutputFlagSpecified())
			if err != nil {
				return err
			}
			if output.OutputFlagSpecified() && !wide {
				return cli.PrintAs(output, map[string]any{"apiVersion": "picket.io/v1", "kind": "ImageList", "items": answer}, streams.Out)
			}
			var list []whyinfo.FleetImage
			if err := json.Unmarshal(answer, &list); err != nil {
				return fmt.Errorf("cannot read the response of the host: %w", err)
			}
			return printImageList(list, wide, streams.Out)
		}),
	}
	cli.AddWideOutput(cmd, output)
	return cmd
}

func printImageList(list []whyinfo.FleetImage, wide bool, out io.Writer) error {
	head := "IMAGE\tDIGEST\tDAEMON SETS\tRUNNING\tPREPARED\tLACKING"
	if wide {
		head += "\tFROM HOSTS\tFROM REGISTRIES"
	}
	rows := []string{head}
	for _, i := range list {
		cells := []string{i.Reference, cli.OrNone(i.Digest), cli.OrNone(strings.Join(i.DaemonSets, ",")), hostsCell(i.Running), hostsCell(i.Prepared), hostsCell(i.Lacking)}
		if wide {
			cells = append(cells, receivedCells(i.Received)...)
		}
		rows = append(rows, strings.Join(cells, "\t"))
	}
	return cli.PrintTable(out, rows...)
}

// receivedCells sums what hosts got from each other and from registries.
func receivedCells(received []whyinfo.ReceivedImage) []string {
	if len(received) == 0 { // not known
		return []string{cli.OrNone(""), cli.OrNone("")}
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
		return cli.OrNone("")
	}
	return fmt.Sprintf("%d (%s)", len(hosts), daemonset.Named(hosts))
}

func newImagePull(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	hosts := ""
	cmd := &cobra.Command{
		Use:                   "pull IMAGE [--hosts=SELECTOR]",
		DisableFlagsInUseLine: true,
		Short:                 "Pull an image on hosts before a rollout needs it",
		Long: templates.LongDesc(`
			Pull an image on all hosts, or on selected hosts, before a rollout needs it.

			The hosts pull the image that the tag points to now. For a private registry, each host uses the imagePullSecrets of the
			DaemonSets that run on it.

			The command prints the result for each host. The exit code is 1 if the pull failed on any host.`),
		Example: templates.Examples(`
			# Pull the next version on all hosts
			picket image pull registry.example.com/app:1.5

			# Pull it only on the hosts with the label disktype=ssd
			picket image pull registry.example.com/app:1.5 --hosts=disktype=ssd`),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cmdutil.UsageErrorf(cmd, "exactly one IMAGE is required, got %d", len(args))
			}
			if _, err := labels.Parse(hosts); err != nil {
				return cmdutil.UsageErrorf(cmd, "--hosts is not a valid label selector: %v", err)
			}
			client, err := f.RESTClient()
			if err != nil {
				return err
			}
			return pullImage(cmd.Context(), client, args[0], hosts, cli.Escaping(streams.Out))
		},
	}
	cmd.Flags().StringVar(&hosts, "hosts", "", "Pull only on the hosts that match this label selector, as in picket get nodes -l. The default is all hosts.")
	return cmd
}

func pullImage(ctx context.Context, client *rest.RESTClient, image, hosts string, out io.Writer) error {
	answer, err := cli.PullImage(ctx, client, image, hosts)
	if err != nil {
		return err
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
			return fmt.Errorf("the response of the host was interrupted: %w", err)
		}
		how := "already has the image"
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
		return fmt.Errorf("%d of %d hosts failed to pull %s", failed, all, image)
	}
	return nil
}
