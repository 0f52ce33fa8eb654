package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
)

// AddOutput adds -o and the flags that belong to it.
func AddOutput(cmd *cobra.Command, output *genericclioptions.PrintFlags) {
	output.AddFlags(cmd)
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(output.AllowedFormats(), cobra.ShellCompDirectiveNoFileComp)) // fails only for an unknown flag
}

// AddWideOutput is AddOutput for commands whose text has a wide form, too.
func AddWideOutput(cmd *cobra.Command, output *genericclioptions.PrintFlags) {
	AddOutput(cmd, output)
	flag := cmd.Flags().Lookup("output")
	flag.Usage = strings.Replace(flag.Usage, "(", "(wide, ", 1)
}

// checkTemplateSize applies the limit of input to the file of a format such as -o jsonpath-file=PATH.
func checkTemplateSize(cmd *cobra.Command) error {
	output, _ := cmd.Flags().GetString("output") // the command may have no such flag
	template, _ := cmd.Flags().GetString("template")
	format, path, _ := strings.Cut(output, "=")
	if !strings.HasSuffix(format, "file") {
		return nil
	}
	return CheckFileSize(cmp.Or(path, template))
}

// PrintAs prints a result in the format that -o selects.
func PrintAs(flags *genericclioptions.PrintFlags, answer any, out io.Writer) error {
	printer, err := flags.ToPrinter()
	if err != nil {
		return err
	}
	encoded, err := json.Marshal(answer)
	if err != nil {
		return err
	}
	var object unstructured.Unstructured
	if err := object.UnmarshalJSON(encoded); err != nil {
		return err
	}
	return printer.PrintObj(&object, out)
}

// PrintTable prints rows with aligned cells. Tabs separate the cells.
func PrintTable(out io.Writer, rows ...string) error {
	table := printers.GetNewTabWriter(out)
	if _, err := io.WriteString(table, EscapeControls(strings.Join(rows, "\n"))+"\n"); err != nil {
		return err
	}
	return table.Flush()
}

// OrNone returns "<none>" for an empty cell.
func OrNone(cell string) string { return cmp.Or(cell, "<none>") }

// printStatusMessage prints the message of the agent's response.
func printStatusMessage(r rest.Result, out io.Writer) error {
	var status metav1.Status
	if err := r.Into(&status); err != nil {
		return err
	}
	_, err := fmt.Fprintln(out, EscapeControls(status.Message))
	return err
}

// Pluralize returns "1 host" or "2 hosts".
func Pluralize(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// PrintResult prints a result in the format that -o selects, or with printText if there is no -o.
func PrintResult(flags *genericclioptions.PrintFlags, result any, out io.Writer, printText func(io.Writer) error) error {
	if flags.OutputFlagSpecified() {
		return PrintAs(flags, result, out)
	}
	return printText(Escaping(out))
}

// ShellJoin quotes words for a shell where they need it.
func ShellJoin(words []string) string {
	quoted := slices.Clone(words)
	for i, w := range words {
		if w == "" || strings.ContainsFunc(w, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_=./:,@+%", r)
		}) {
			quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// PrintWithCommand prints a message, and below it the command, if there is one.
func PrintWithCommand(out io.Writer, message, command string) {
	fmt.Fprintln(out, message)
	if command != "" {
		fmt.Fprintf(out, "    %s\n", command)
	}
}
