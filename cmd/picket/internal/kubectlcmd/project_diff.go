package kubectlcmd

import (
	"errors"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/kubectl/pkg/cmd/diff"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/utils/exec"

	"github.com/picketd/picket/cmd/picket/internal/deploy"
	"github.com/picketd/picket/internal/manifest"
)

func (p *projectCommand) diff() error {
	ctx := p.cmd.Context()
	p.Warn(p.streams.ErrOut)
	if err := p.Try(ctx); err != nil {
		return err
	}
	changes := p.Changes
	err := p.handleRemoved(ctx, func(object manifest.Object) error {
		changes = append(changes, deploy.Change{Before: object, Differs: true})
		return nil
	})
	if err != nil {
		return err
	}
	differ, err := diff.NewDiffer("LIVE", "MERGED")
	if err != nil {
		return err
	}
	defer differ.TearDown()
	for _, c := range changes {
		if err := p.addToDiff(differ, c); err != nil {
			return err
		}
	}
	return differ.Run(&diff.DiffProgram{Exec: exec.New(), IOStreams: p.streams})
}

func (p *projectCommand) addToDiff(differ *diff.Differ, c deploy.Change) (err error) {
	if !c.Differs {
		return nil
	}
	var versions [2]runtime.Object
	var ref manifest.Ref
	for i, object := range []manifest.Object{c.Before, c.After} {
		if object == nil {
			continue
		}
		shown, err := deploy.Unstructured(object)
		if err != nil {
			return err
		}
		// That annotation repeats the change, with the values of a Secret.
		unstructured.RemoveNestedField(shown.Object, "metadata", "annotations", corev1.LastAppliedConfigAnnotation)
		unstructured.RemoveNestedField(shown.Object, "metadata", "resourceVersion")
		unstructured.RemoveNestedField(shown.Object, "status")
		if !cmdutil.GetFlagBool(p.cmd, "show-managed-fields") {
			shown.SetManagedFields(nil)
		}
		versions[i], ref = shown, manifest.RefOf(object)
	}
	if ref.Kind == manifest.KindSecret && !cmdutil.GetFlagBool(p.cmd, "show-secrets") {
		masker, err := diff.NewMasker(versions[0], versions[1])
		if err != nil {
			return err
		}
		versions = [2]runtime.Object{masker.From(), masker.To()}
	}
	name := strings.Join([]string{ref.Kind, ref.Namespace, ref.Name}, ".")
	return errors.Join(differ.From.Print(name, versions[0], diff.Printer{}), differ.To.Print(name, versions[1], diff.Printer{}))
}
