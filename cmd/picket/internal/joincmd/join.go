// Package joincmd has the commands that change which hosts and releases a fleet accepts: init, join, token, leave, reset, admit and
// finish-upgrade.
package joincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	readyPoll = 250 * time.Millisecond
	// quietWait is how long a host may take to become Ready before the command prints what it waits for.
	quietWait     = 5 * time.Second
	maxTokenInput = 64 << 10
)

// joinResult is the result of `picket join`, and the schema of its -o json and yaml.
type joinResult struct {
	metav1.TypeMeta `json:",inline"`
	Host            string `json:"host"`
	Fleet           string `json:"fleet"`
	Door            bool   `json:"door"`
	Changed         bool   `json:"changed"`
}

// NewJoinCommand returns `picket join`.
func NewJoinCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var file string
	var request join.MembershipRequest
	agent, output := localAgent{progress: streams.ErrOut}, genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "join (TOKEN | - | --token-file=FILE)",
		DisableFlagsInUseLine: true,
		Short:                 "Add this host to a fleet",
		Long: templates.LongDesc(`
			Add this host to a fleet with a join token from picket init or picket token create, or make it a door with the
			output of picket pki door.

			picketd gets its certificates from the fleet and restarts itself; containers keep running. The command waits until the host
			is Ready, or reports which address and port is unreachable.

			If the fleet rejects the host or is unreachable, the host stays unchanged. If the host is already in that fleet, the command
			changes nothing, unless the token makes the host a door, the host was deleted, its certificate has expired, or it has lost
			all doors and the token has their new addresses.

			Other users of the host can see command-line arguments. To hide the token, pass it on standard input (-) or with
			--token-file. To join without running a command, write the token to /etc/picket/join-token.`),
		Example: templates.Examples(`
			# Join a fleet
			picket join TOKEN

			# Read the token from standard input
			ssh host-02 picket join - <token`),
		Args: cobra.ArbitraryArgs, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if (file == "") == (len(args) == 0) {
				return cmdutil.UsageErrorf(cmd, "pass either TOKEN or --token-file; to get a token, run picket token create on a door")
			}
			var err error
			request.Token, err = readJoinToken(args, file, streams.In)
			if err != nil {
				return err
			}
			if err := agent.connect(f, output); err != nil {
				return err
			}
			return joinFleet(cmd.Context(), agent, request, output, streams.Out)
		},
	}
	cmd.Flags().StringVar(&file, "token-file", "", "File that contains the token.")
	cmd.Flags().BoolVar(&request.Recover, "recover", false, "If true, accept the new CA from picket init --recover. The host keeps its objects and pods.")
	agent.addFlags(cmd)
	cli.AddOutput(cmd, output)
	return cmd
}

// readJoinToken returns a well-formed token. Several arguments are the parts of a wrapped token.
func readJoinToken(args []string, file string, stdin io.Reader) (string, error) {
	text := strings.Join(args, " ")
	var in io.Reader = strings.NewReader(text)
	if text == "-" {
		in = stdin
	} else if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return "", fmt.Errorf("--token-file: %w", err)
		}
		defer f.Close()
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxTokenInput))
	if err != nil {
		return "", fmt.Errorf("cannot read the token: %w", err)
	}
	text = strings.TrimSpace(string(data))
	kit, err := join.ParseKit(text)
	if kit == nil && err == nil {
		_, err = join.Parse(text)
	}
	return text, err
}

func joinFleet(ctx context.Context, agent localAgent, request join.MembershipRequest, output *genericclioptions.PrintFlags, out io.Writer) error {
	m, err := cli.EnterFleet(ctx, agent.client, request)
	if cli.IsRefusal(err) {
		return fmt.Errorf("%w\nThis host is unchanged", err)
	} else if err != nil {
		return fmt.Errorf("%w\nRun the command again when picketd responds", err)
	}
	if m.LocalObjects > 0 && !m.Door {
		fmt.Fprintf(agent.progress, "Warning: a plain host cannot add objects to the fleet, and this host had %s. Their pods keep running; "+
			"picket status lists the objects that you must apply again on a door.\n", cli.Pluralize(m.LocalObjects, "object"))
	}
	if err := agent.awaitReady(ctx); err != nil {
		return fmt.Errorf("%s is a member of the fleet %s, but is not Ready: %w\npicketd keeps trying; run the command again to wait for it", m.Host, m.Fleet, err)
	}
	result := joinResult{metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "JoinResult"}, m.Host, m.Fleet, m.Door, m.Changed}
	return cli.PrintResult(output, result, out, result.print)
}

func (r joinResult) print(out io.Writer) error {
	format, role := "%s has joined the fleet %s as a %s, and is Ready.\n", "plain host"
	if !r.Changed {
		format = "%s is already in the fleet %s as a %s, and is Ready. Nothing was changed.\n"
	}
	if r.Door {
		role = "door"
	}
	_, err := fmt.Fprintf(out, format, r.Host, r.Fleet, role)
	return err
}

// localAgent is the picketd of this host, for picket init and picket join.
type localAgent struct {
	client   *rest.RESTClient
	timeout  time.Duration
	progress io.Writer
}

func (a *localAgent) addFlags(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&a.timeout, "timeout", time.Minute, "How long to wait for the host to become Ready.")
}

// connect also checks the flags that are needed only after the host has changed.
func (a *localAgent) connect(f cmdutil.Factory, output *genericclioptions.PrintFlags) (err error) {
	if a.timeout <= 0 {
		return fmt.Errorf("--timeout: %s is not positive: use a duration such as 2m", a.timeout)
	}
	if output.OutputFlagSpecified() {
		if _, err := output.ToPrinter(); err != nil {
			return err
		}
	}
	a.client, err = f.RESTClient()
	return err
}

// awaitReady waits until the host is Ready in its fleet, and warns about an overlap of its pod range. After the timeout it returns the last reason.
func (a *localAgent) awaitReady(ctx context.Context) error {
	began, printed, overlap := time.Now(), "", ""
	defer func() { // also after an error, of which it may be the cause
		if overlap != "" {
			fmt.Fprintln(a.progress, "Warning:", cli.EscapeControls(overlap))
		}
	}()
	for {
		attempt, cancel := context.WithTimeout(ctx, cli.PingTimeout)
		m, err := cli.FetchMembership(attempt, a.client)
		cancel()
		overlap = m.PodRangeOverlap
		switch {
		case err != nil: // picketd restarts
		case m.Fleet == "":
			return errors.New("its certificates were removed")
		case m.NotReady == "":
			return nil
		default:
			err = errors.New(m.NotReady)
		}
		if time.Since(began) >= a.timeout {
			return err
		}
		if time.Since(began) >= quietWait && err.Error() != printed {
			printed = err.Error()
			fmt.Fprintln(a.progress, "Waiting:", cli.EscapeControls(printed))
		}
		if !chans.Sleep(ctx, readyPoll) {
			return ctx.Err()
		}
	}
}
