package kubectlcmd

import (
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/deploy"
	"github.com/picketd/picket/internal/manifest"
)

// appliedPrinter prints objects as kubectl apply does: a line for each at once, or with a format such as JSON one List at the end.
type appliedPrinter struct {
	flags   *genericclioptions.PrintFlags
	dryRun  cmdutil.DryRunStrategy
	out     io.Writer
	pending []runtime.RawExtension
}

func (p *appliedPrinter) add(object manifest.Object, operation string) error {
	shown, err := deploy.Unstructured(object)
	if err != nil {
		return err
	}
	if format := *p.flags.OutputFormat; format != "" && format != "name" {
		p.pending = append(p.pending, runtime.RawExtension{Object: shown})
		return nil
	}
	p.flags.NamePrintFlags.Operation = operation
	return p.print(shown, p.out)
}

// flush prints the pending objects as a List. A single object is not put into a List, nor are the objects for a template that is
// written for one object.
func (p *appliedPrinter) flush() error {
	items := p.pending
	p.pending = nil
	if len(items) > 1 && p.isForList(items) {
		return p.print(listOf(items), p.out)
	}

	for _, item := range items {
		if err := p.print(item.Object, p.out); err != nil {
			return err
		}
	}
	return nil
}

func listOf(items []runtime.RawExtension) *corev1.List {
	return &corev1.List{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "List"}, Items: items}
}

// isForList reports whether the format shows the items of a List, or else shows nothing of an object either.
func (p *appliedPrinter) isForList(items []runtime.RawExtension) bool {
	blank := p.preview(listOf(nil))
	if p.preview(listOf(items)) != blank {
		return true
	}
	return !slices.ContainsFunc(items, func(item runtime.RawExtension) bool { return p.preview(item.Object) != blank })
}

// preview returns what print would print, or "" if it would fail. The error would quote the object.
func (p *appliedPrinter) preview(object runtime.Object) string {
	var text strings.Builder
	if p.print(object, &text) != nil {
		return ""
	}
	return text.String()
}

func (p *appliedPrinter) print(object runtime.Object, out io.Writer) error {
	printer, err := cmdutil.PrintFlagsWithDryRunStrategy(p.flags, p.dryRun).ToPrinter()
	if err != nil {
		return err
	}
	return printer.PrintObj(object, out)
}
