package kubectlcmd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/kubernetes/scheme"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// AddFastList speeds up get for long lists. kubectl decodes each row four times and writes each cell separately, which takes seconds for
// 100,000 pods. Lists of one kind are printed here, in kubectl's format. Everything else, including errors and empty lists, is left to
// kubectl.
func AddFastList(root *cobra.Command, f cmdutil.Factory, out io.Writer) {
	cmd := cli.MustFind(root, "get")
	kubectlRun := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if isPlainList(cmd, args) {
			if table, err := fetchTable(cmd, f, args[0]); err == nil {
				cmdutil.CheckErr(printList(cmd, table, out))
				return
			}
		}
		kubectlRun(cmd, args)
	}
}

// plainListFlags are the flags of get that only select rows and columns.
var plainListFlags = []string{"all-namespaces", "chunk-size", "field-selector", "host", "no-headers", "output", "selector"}

// isPlainList reports whether get prints a table of all objects of one kind.
func isPlainList(cmd *cobra.Command, args []string) bool {
	plain := len(args) == 1
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		plain = plain && (!f.Changed || slices.Contains(plainListFlags, f.Name) || cmd.InheritedFlags().Lookup(f.Name) != nil)
	})
	output := cmdutil.GetFlagString(cmd, "output")
	return plain && (output == "" || output == "wide")
}

// tablePage is one page of a metav1.Table. Of each row's object, only the namespace is decoded.
type tablePage struct {
	Kind              string                         `json:"kind"`
	Metadata          metav1.ListMeta                `json:"metadata"`
	ColumnDefinitions []metav1.TableColumnDefinition `json:"columnDefinitions"`
	Rows              []struct {
		Cells  []any `json:"cells"`
		Object struct {
			Metadata struct {
				Namespace string `json:"namespace"`
			} `json:"metadata"`
		} `json:"object"`
	} `json:"rows"`
}

// pageSize is the number of rows in a response. The agent needs a few megabytes for them.
const pageSize = 5000

// fetchTable returns the rows of all pages. It fails if there are none.
func fetchTable(cmd *cobra.Command, f cmdutil.Factory, resource string) (*metav1.Table, error) {
	mapping, err := mappingOf(f, resource)
	if err != nil {
		return nil, err
	}
	client, err := f.UnstructuredClientForMapping(mapping)
	if err != nil {
		return nil, err
	}
	namespace, _, err := f.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	namespaced, all := mapping.Scope.Name() == meta.RESTScopeNameNamespace, cmdutil.GetFlagBool(cmd, "all-namespaces")
	options := metav1.ListOptions{LabelSelector: cmdutil.GetFlagString(cmd, "selector"), FieldSelector: cmdutil.GetFlagString(cmd, "field-selector"), Limit: pageSize}
	if cmd.Flags().Changed("chunk-size") {
		options.Limit = cmdutil.GetFlagInt64(cmd, "chunk-size")
	}
	table := &metav1.Table{}
	for {
		request := client.Get().Resource(mapping.Resource.Resource).NamespaceIfScoped(namespace, namespaced && !all).
			VersionedParams(&options, scheme.ParameterCodec).SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
		answer, err := request.Do(context.Background()).Raw()
		if err != nil {
			return nil, err
		}
		var page tablePage
		if err := json.Unmarshal(answer, &page); err != nil {
			return nil, err
		}
		if page.Kind != "Table" || len(page.Rows) == 0 {
			return nil, errors.New("there is no table")
		}
		appendPage(table, &page, namespaced && all)
		options.Continue = page.Metadata.Continue
		if options.Continue == "" {
			return table, nil
		}
	}
}

func mappingOf(f cmdutil.Factory, resource string) (*meta.RESTMapping, error) {
	mapper, err := f.ToRESTMapper()
	if err != nil {
		return nil, err
	}
	kind, err := mapper.KindFor(schema.ParseGroupResource(resource).WithVersion(""))
	if err != nil {
		return nil, err
	}
	return mapper.RESTMapping(kind.GroupKind(), kind.Version)
}

// appendPage adds the rows of a page, with their namespaces if withNamespace is set.
func appendPage(table *metav1.Table, page *tablePage, withNamespace bool) {
	table.ColumnDefinitions = page.ColumnDefinitions
	if withNamespace {
		table.ColumnDefinitions = slices.Insert(table.ColumnDefinitions, 0, metav1.TableColumnDefinition{Name: "Namespace", Type: "string"})
	}
	for _, row := range page.Rows {
		cells := row.Cells
		if withNamespace {
			cells = slices.Insert(cells, 0, any(row.Object.Metadata.Namespace))
		}
		table.Rows = append(table.Rows, metav1.TableRow{Cells: cells})
	}
}

func printList(cmd *cobra.Command, table *metav1.Table, out io.Writer) error {
	buffered := bufio.NewWriterSize(out, 1<<16)
	aligned := printers.GetNewTabWriter(buffered)
	options := printers.PrintOptions{NoHeaders: cmdutil.GetFlagBool(cmd, "no-headers"), Wide: cmdutil.GetFlagString(cmd, "output") == "wide"}
	if err := printers.NewTablePrinter(options).PrintObj(table, aligned); err != nil {
		return err
	}
	return errors.Join(aligned.Flush(), buffered.Flush())
}
