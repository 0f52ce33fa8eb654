package kubectlcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/checkcmd"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/convert"
	"github.com/picketd/picket/cmd/picket/internal/deploy"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/project"
)

// flagsForManifests are the flags of apply, diff and delete that only kubectl's own merge and selection implement.
var flagsForManifests = strings.Fields(`all all-namespaces applyset field-manager field-selector force-conflicts kustomize overwrite
	prune-allowlist raw selector server-side subresource`)

// projectCommand is a run of apply, diff or delete for converted objects.
type projectCommand struct {
	cmd     *cobra.Command
	factory cmdutil.Factory
	streams genericiooptions.IOStreams
	*deploy.Deployment
}

// prepareProject returns nil unless -f names a compose project, or manifests that a conversion has printed. manifests may be nil.
func prepareProject(cmd *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams, manifests *checkcmd.ManifestInput) (*projectCommand, error) {
	paths := cmdutil.GetFlagStringSlice(cmd, "filename")
	isProject, err := convert.IsProject(paths)
	if err != nil || (!isProject && manifests == nil) {
		return nil, err
	}
	var in deploy.Input
	converted := &convert.Result{}
	if isProject {
		if converted, err = convertProject(cmd, f, paths); err == nil {
			in = deploy.Input{Objects: converted.Checked.File.Objects, DaemonSets: converted.DaemonSets}
		}
	} else {
		in, isProject = convertedManifests(cmd, f, manifests)
	}
	if err != nil || !isProject {
		return nil, err
	}

	in.IsDeletion = cmd.Name() == "delete"
	d, err := deploy.Prepare(cmd.Context(), f, in)
	if err != nil {
		return nil, err
	}
	p := &projectCommand{cmd, f, streams, d}
	if in.IsDeletion {
		return p, nil
	}

	advice := cli.Escaping(streams.ErrOut)
	converted.PrintWarnings(advice)
	if d.HasChanges() { // otherwise the last deployment has printed them
		converted.PrintNotes(advice)
	}
	return p, d.FollowTags(cmd.Context(), p.findPushed, advice)
}

func (p *projectCommand) findPushed(ctx context.Context, daemonSet types.NamespacedName) (whyinfo.PushedTags, error) {
	client, err := p.factory.KubernetesClientSet()
	if err != nil {
		return whyinfo.PushedTags{}, err
	}
	return cli.FetchPushed(ctx, client.Discovery().RESTClient(), daemonSet)
}

func convertProject(cmd *cobra.Command, f cmdutil.Factory, paths []string) (*convert.Result, error) {
	if i := slices.IndexFunc(flagsForManifests, cmd.Flags().Changed); i >= 0 {
		return nil, cmdutil.UsageErrorf(cmd, "--%s cannot be used with a compose file", flagsForManifests[i])
	}
	if cmd.Flags().NArg() > 0 {
		return nil, cmdutil.UsageErrorf(cmd, "unexpected argument %q: the command applies to the whole project", cmd.Flags().Arg(0))
	}
	namespace, _, err := f.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	return convert.Compose(cmd.Context(), paths, nil, convert.Options{Namespace: namespace})
}

// convertedManifests returns the input if a conversion has printed all manifests, unless a flag asks for kubectl's behavior.
func convertedManifests(cmd *cobra.Command, f cmdutil.Factory, manifests *checkcmd.ManifestInput) (deploy.Input, bool) {
	needsKubectl := slices.ContainsFunc(append([]string{"prune", "force"}, flagsForManifests...), cmd.Flags().Changed) || cmd.Flags().NArg() > 0
	if needsKubectl || !deploy.AreConverted(manifests.Objects(metav1.NamespaceDefault)) {
		return deploy.Input{}, false
	}
	namespace, isExplicit, err := f.ToRawKubeConfigLoader().Namespace()
	objects := manifests.Objects(namespace)
	if err != nil || !deploy.AreConverted(objects) {
		return deploy.Input{}, false
	}
	return deploy.Input{Objects: objects}, !isExplicit || objects[0].GetNamespace() == namespace // kubectl reports a conflict
}

// apply writes the objects, waits for their rollouts, and then handles the objects that the project no longer has.
func (p *projectCommand) apply(output *genericclioptions.PrintFlags) error {
	dryRun, err := cmdutil.GetDryRunStrategy(p.cmd)
	if err != nil {
		return err
	}
	if _, err := output.ToPrinter(); err != nil {
		return err
	}
	printer := &appliedPrinter{flags: output, dryRun: dryRun, out: p.streams.Out}
	p.Warn(p.streams.ErrOut)
	ctx := p.cmd.Context()
	if dryRun == cmdutil.DryRunNone {
		err = p.writeAndWait(ctx, printer)
	} else {
		err = p.preview(ctx, printer, dryRun == cmdutil.DryRunServer)
	}
	if err != nil {
		return err
	}
	return p.handleRemoved(ctx, func(object manifest.Object) error {
		if dryRun == cmdutil.DryRunNone {
			if err := p.Delete(ctx, object); err != nil {
				return err
			}
		}
		if err := printer.add(object, "pruned"); err != nil {
			return err
		}
		return printer.flush()
	})
}

func operationOf(c deploy.Change) string {
	switch {
	case c.Before == nil:
		return "created"
	case c.Differs:
		return operationConfigured
	}
	return operationUnchanged
}

func (p *projectCommand) writeAndWait(ctx context.Context, printer *appliedPrinter) error {
	client, err := p.factory.KubernetesClientSet()
	if err != nil {
		return err
	}
	lines, err := newRevisedLines(ctx, client, p.Objects)
	if err != nil {
		return err
	}

	var applied []*resource.Info
	err = p.Write(ctx, func(c deploy.Change) error {
		object, err := deploy.Unstructured(c.After)
		if err != nil {
			return err
		}
		mapping := &meta.RESTMapping{GroupVersionKind: object.GroupVersionKind()}
		applied = append(applied, &resource.Info{Mapping: mapping, Namespace: object.GetNamespace(), Name: object.GetName(), Object: object})
		return lines.add(object, operationOf(c), func(operation string) error { return printer.add(c.After, operation) })
	})
	if err := cmp.Or(err, lines.flush(ctx)); err != nil {
		return err
	}
	if err := printer.flush(); err != nil {
		return err
	}
	return followApplied(p.cmd, p.factory, p.streams, applied)
}

func (p *projectCommand) preview(ctx context.Context, printer *appliedPrinter, asksDoor bool) error {
	if asksDoor {
		if err := p.Try(ctx); err != nil {
			return err
		}
	}
	for _, c := range p.Changes {
		if err := printer.add(c.After, operationOf(c)); err != nil {
			return err
		}
	}
	return printer.flush()
}

// handleRemoved calls prune for each removed object that --prune may delete, and warns about the others.
func (p *projectCommand) handleRemoved(ctx context.Context, prune func(manifest.Object) error) error {
	removed, err := p.FindRemoved(ctx)
	prunes := cmdutil.GetFlagBool(p.cmd, "prune")
	for _, r := range removed {
		switch ref := manifest.RefOf(r.Object); {
		case r.IsOnlyLabeled:
			p.warnOfLabel(ref)
		case prunes && r.NeededBy == "":
			if err := prune(r.Object); err != nil {
				return err
			}
		case prunes:
			fmt.Fprintf(p.streams.ErrOut, "Warning: %s is not pruned yet, because pods of %s may use it. Use apply with --wait, or prune again "+
				"after the update\n", ref, r.NeededBy)
		case p.DaemonSets == nil:
			fmt.Fprintf(p.streams.ErrOut, "Warning: %s belongs to the project, but is not in the manifests, and %s. If its service was removed, "+
				"run: picket apply --prune -f COMPOSE-FILE\n", ref, stays(ref))
		default:
			fmt.Fprintf(p.streams.ErrOut, "Warning: %s is no longer in the project, and %s. To delete it, add --prune\n", ref, stays(ref))
		}
	}
	return err
}

func (p *projectCommand) warnOfLabel(ds manifest.Ref) {
	fmt.Fprintf(p.streams.ErrOut, "Warning: %s has the project's label, but its last applied manifest does not, so it keeps running. If it "+
		"belongs to the project, run: picket delete -n %s ds/%s. Otherwise, remove its label %s\n", ds, ds.Namespace, ds.Name, project.Label)
}

func stays(ref manifest.Ref) string {
	if ref.Kind == manifest.KindDaemonSet {
		return "keeps running"
	}
	return "stays in the fleet"
}

// AddProjectDelete lets delete take a compose project. kubectl's command gets the names of its objects in place of -f.
func AddProjectDelete(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) {
	cmd := cli.MustFind(root, "delete")
	cmd.Long += "\n\n With a compose file or its directory, the command deletes the objects of its services."
	run := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		p, err := prepareProject(cmd, f, streams, nil)
		cmdutil.CheckErr(err)
		if p != nil {
			args, err = p.namesToDelete()
			cmdutil.CheckErr(err)
			cmdutil.CheckErr(cmd.Flags().Lookup("filename").Value.(pflag.SliceValue).Replace(nil))
		}
		run(cmd, args)
	}
}

func (p *projectCommand) namesToDelete() (names []string, err error) {
	objects, left, err := p.Existing(p.cmd.Context())
	for _, r := range left {
		switch ref := manifest.RefOf(r.Object); {
		case r.IsOnlyLabeled:
			p.warnOfLabel(ref)
		case r.NeededBy != "":
			fmt.Fprintf(p.streams.ErrOut, "Warning: %s is not deleted, because the DaemonSet %s uses it\n", ref, r.NeededBy)
		default:
			fmt.Fprintf(p.streams.ErrOut, "Warning: %s has the same project but is not in its files, and keeps running. To delete it, run: "+
				"picket delete -n %s ds/%s\n", ref, ref.Namespace, ref.Name)
		}
	}
	if len(objects) == 0 {
		objects = p.Objects[len(p.Objects)-1:] // kubectl reports that this DaemonSet does not exist
	}
	for _, object := range objects {
		names = append(names, strings.ToLower(manifest.RefOf(object).Kind)+"/"+object.GetName())
	}
	return names, err
}
