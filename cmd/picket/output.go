package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
)

// addOutput adds -o and the flags that belong to it.
func addOutput(cmd *cobra.Command, output *genericclioptions.PrintFlags) {
	output.AddFlags(cmd)
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(output.AllowedFormats(), cobra.ShellCompDirectiveNoFileComp)) // fails only for an unknown flag
}

// addWideOutput is addOutput for commands whose text has a wide form, too.
func addWideOutput(cmd *cobra.Command, output *genericclioptions.PrintFlags) {
	addOutput(cmd, output)
	flag := cmd.Flags().Lookup("output")
	flag.Usage = strings.Replace(flag.Usage, "(", "(wide, ", 1)
}

// printAs prints a result in the format that -o selects.
func printAs(flags *genericclioptions.PrintFlags, answer any, out io.Writer) error {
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

// printTable prints rows with aligned cells. Tabs separate the cells.
func printTable(out io.Writer, rows ...string) error {
	table := printers.GetNewTabWriter(out)
	if _, err := io.WriteString(table, escapeControls(strings.Join(rows, "\n"))+"\n"); err != nil {
		return err
	}
	return table.Flush()
}

func orNone(cell string) string { return cmp.Or(cell, "<none>") }

// printStatusMessage prints the message of the agent's response.
func printStatusMessage(r rest.Result, out io.Writer) error {
	var status metav1.Status
	if err := r.Into(&status); err != nil {
		return err
	}
	_, err := fmt.Fprintln(out, escapeControls(status.Message))
	return err
}

func pluralize(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// printResult prints a result in the format that -o selects, or with printText if there is no -o.
func printResult(flags *genericclioptions.PrintFlags, result any, out io.Writer, printText func(io.Writer) error) error {
	if flags.OutputFlagSpecified() {
		return printAs(flags, result, out)
	}
	return printText(escaping(out))
}
