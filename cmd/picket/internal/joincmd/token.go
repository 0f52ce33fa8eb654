package joincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/join"
)

const pathTokenSecrets = "/api/v1/namespaces/" + join.SecretNamespace + "/secrets"

// NewTokenCommand returns `picket token`.
func NewTokenCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and delete join tokens",
		Long: templates.LongDesc(`
			Create, list and delete join tokens. A host uses a join token to join the fleet with picket join.

			These commands require the admin role and a connection to a door.`),
		Example: templates.Examples(`
			# Create a token for any number of plain hosts, and list all tokens
			picket token create
			picket token list`),
		Run: cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	cmd.AddCommand(newTokenCreate(f, streams), newTokenList(f, streams), newTokenDelete(f, streams.Out))
	return cmd
}

// tokenList is the result of `picket token list`, and the schema of its -o json and yaml.
type tokenList struct {
	metav1.TypeMeta `json:",inline"`
	Items           []tokenItem `json:"items"`
}

type tokenItem struct {
	ID          string    `json:"id"`
	Created     time.Time `json:"created"`
	Expires     time.Time `json:"expires"`
	Expired     bool      `json:"expired"`
	Host        string    `json:"host,omitempty"`
	Door        bool      `json:"door"`
	Ephemeral   bool      `json:"ephemeral"`
	Reinstall   bool      `json:"reinstall"`
	Description string    `json:"description,omitempty"`
}

func tokenItemOf(g join.Grant, now time.Time) tokenItem {
	return tokenItem{
		ID: g.ID, Created: g.Created, Expires: g.Expires, Expired: !now.Before(g.Expires),
		Host: g.Host, Door: g.IsDoor(), Ephemeral: g.Ephemeral, Reinstall: g.Reinstall, Description: g.Description,
	}
}

// admits describes who may join with the token.
func (t tokenItem) admits() string {
	kind := "plain host"
	switch {
	case t.Door:
		kind = "door"
	case t.Ephemeral:
		kind = "ephemeral host"
	}
	switch {
	case t.Host != "":
		return kind + " " + t.Host
	case t.Reinstall:
		return "new and reinstalled " + kind + "s"
	}
	return "new " + kind + "s"
}

func newTokenList(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the join tokens",
		Long: templates.LongDesc(`
			List the join tokens by their IDs.

			The tokens themselves cannot be shown again, because the fleet stores only a hash of them. Expired tokens are listed until
			the next picket token create removes them.`),
		Example: templates.Examples(`
			# List the join tokens
			picket token list`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			info, err := cli.GetJoinInfo(ctx, client)
			if err != nil {
				return err
			}
			items, damaged, err := listTokens(ctx, client, info.Time)
			if err != nil {
				return err
			}
			if len(items) == 0 && len(damaged) > 0 {
				return damaged[0]
			}
			for _, err := range damaged {
				fmt.Fprintln(streams.ErrOut, "Warning:", err)
			}
			list := tokenList{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "JoinTokenList"}, Items: items}
			return cli.PrintResult(output, list, streams.Out, list.print)
		}),
	}
	cli.AddOutput(cmd, output)
	return cmd
}

// listTokens returns the tokens, the oldest first, and an error for each token that cannot be read.
func listTokens(ctx context.Context, client *rest.RESTClient, now time.Time) (items []tokenItem, damaged []error, err error) {
	var secrets corev1.SecretList
	if err := client.Get().AbsPath(pathTokenSecrets).Param("fieldSelector", "type="+string(join.SecretType)).Do(ctx).Into(&secrets); err != nil {
		return nil, nil, err
	}
	items = []tokenItem{}
	for i := range secrets.Items {
		if g, err := join.ReadGrant(&secrets.Items[i]); err != nil {
			damaged = append(damaged, err)
		} else {
			items = append(items, tokenItemOf(g, now))
		}
	}
	slices.SortStableFunc(items, func(a, b tokenItem) int { return a.Created.Compare(b.Created) })
	return items, damaged, nil
}

func (l tokenList) print(out io.Writer) error {
	if len(l.Items) == 0 {
		_, err := fmt.Fprintln(out, "No join tokens found. Create a token with picket token create.")
		return err
	}
	rows := []string{"ID\tADMITS\tEXPIRES\tDESCRIPTION"}
	for _, t := range l.Items {
		expires := t.Expires.UTC().Format(time.RFC3339)
		if t.Expired {
			expires = "expired"
		}
		rows = append(rows, strings.Join([]string{t.ID, t.admits(), expires, cli.OrNone(t.Description)}, "\t"))
	}
	return cli.PrintTable(out, rows...)
}

func newTokenDelete(f cmdutil.Factory, out io.Writer) *cobra.Command {
	return &cobra.Command{
		Use:                   "delete ID|TOKEN...",
		DisableFlagsInUseLine: true,
		Short:                 "Revoke join tokens",
		Long: templates.LongDesc(`
			Revoke join tokens, so that no more hosts can join with them.

			Hosts that have already joined stay in the fleet. To remove them, use picket delete node.`),
		Example: templates.Examples(`
			# Revoke a token by the ID that picket token list shows
			picket token delete 9f3a61c2`),
		Args: cobra.MinimumNArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, args []string) error {
			var failed error
			for _, arg := range args { // a mistake in one argument must not leave the other tokens valid
				id, err := tokenID(arg)
				if err == nil {
					err = deleteToken(ctx, client, id)
				}
				if err == nil {
					_, err = fmt.Fprintf(out, "token %s deleted\n", id)
				}
				failed = cmp.Or(failed, err)
			}
			return failed
		}),
	}
}

// tokenID accepts an ID or a whole token.
func tokenID(arg string) (string, error) {
	if join.IsID(arg) {
		return arg, nil
	}
	t, err := join.Parse(arg)
	if err != nil {
		return "", fmt.Errorf("pass an ID from picket token list, or a whole token: %w", err)
	}
	return t.ID(), nil
}

func deleteToken(ctx context.Context, client *rest.RESTClient, id string) error {
	err := client.Delete().AbsPath(pathTokenSecrets, join.SecretName(id)).Do(ctx).Error()
	if apierrors.IsNotFound(err) {
		return fmt.Errorf("token %s not found: run picket token list to see the IDs", id)
	}
	return err
}
