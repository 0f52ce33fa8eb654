package kubectlcmd

import (
	"io"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cmd/picket/internal/deploy"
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
	return p.print(shown)
}

// flush prints the pending objects. A single object is not put into a List.
func (p *appliedPrinter) flush() error {
	items := p.pending
	p.pending = nil
	switch len(items) {
	case 0:
		return nil
	case 1:
		return p.print(items[0].Object)
	}
	return p.print(&corev1.List{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "List"}, Items: items})
}

func (p *appliedPrinter) print(object runtime.Object) error {
	printer, err := cmdutil.PrintFlagsWithDryRunStrategy(p.flags, p.dryRun).ToPrinter()
	if err != nil {
		return err
	}
	return printer.PrintObj(object, p.out)
}
