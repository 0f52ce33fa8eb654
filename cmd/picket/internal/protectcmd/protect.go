// Package protectcmd has the command that turns the protection of a fleet on and off.
package protectcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"strconv"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
)

const fieldManager = "picket-protect"

// NewProtectCommand returns `picket protect`.
func NewProtectCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var off, strict bool
	cmd := &cobra.Command{
		Use:   "protect",
		Short: "Try every update of every DaemonSet on one host first",
		Long: templates.LongDesc(`
			Protect the DaemonSets of the fleet, including those that you create later.

			An update of a protected DaemonSet reaches one host, then a tenth of the hosts, and then all others. If it fails, it is
			rolled back. That applies to the pod template, its placement, its ConfigMaps and its Secrets. A new DaemonSet starts
			in the same order. A DaemonSet's own annotations take precedence, and ` + protect.Annotation + `="false" exempts it.

			Each canary compares its new pod with the old pod, and warns if the daemon sends much less, keeps logging errors or makes
			another daemon fail. With --strict, such an anomaly holds the update until it has ended, or until you undo or promote the update.
			Warnings in a log hold an update only if the daemon also sends less. A return to a revision that has run on all hosts is held
			only if it sends nothing. Disk, memory or PID pressure that begins on a canary holds the update even without --strict.

			The command sets the key protect of the ConfigMap ` + protect.Namespace + `/` + protect.ConfigMap + `, and restarts no container.
			Only admins can run it.`),
		Example: templates.Examples(`
			# Protect the fleet
			picket protect

			# Also hold an update whose daemon runs but no longer works
			picket protect --strict

			# Update all DaemonSets only by their own annotations again
			picket protect --off`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			keys := map[string]any{protect.Name(protect.Annotation): strconv.FormatBool(!off)}
			if strict {
				keys[protect.Name(protect.OnAnomaly)] = protect.AnomalyHold
			} else if cmd.Flags().Changed("strict") {
				keys[protect.Name(protect.OnAnomaly)] = nil
			}
			return run(cmd.Context(), f, keys, streams.Out)
		},
	}
	cmd.Flags().BoolVar(&off, "off", false, "If true, turn the protection of the fleet off. Other defaults stay in the ConfigMap.")
	cmd.Flags().BoolVar(&strict, "strict", false, "If true, set the default on-anomaly to Hold. --strict=false removes that default; without the flag, it stays.")
	cmd.MarkFlagsMutuallyExclusive("off", "strict")
	return cmd
}

func run(ctx context.Context, f cmdutil.Factory, keys map[string]any, out io.Writer) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	cm, err := setDefaults(ctx, client, keys)
	if err != nil {
		return err
	}
	sets, err := client.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	return printResult(protect.OfConfigMap(cm.Data), sets.Items, out)
}

// setDefaults changes only some keys of the fleet's defaults. A value is a string, or nil to remove the key.
func setDefaults(ctx context.Context, client kubernetes.Interface, keys map[string]any) (*corev1.ConfigMap, error) {
	configMaps := client.CoreV1().ConfigMaps(protect.Namespace)
	patch, err := json.Marshal(map[string]any{"data": keys})
	if err != nil {
		return nil, err
	}
	cm, err := configMaps.Patch(ctx, protect.ConfigMap, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager})
	if !apierrors.IsNotFound(err) {
		return cm, err
	}
	cm = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: protect.ConfigMap}, Data: map[string]string{}}
	for name, value := range keys {
		if text, ok := value.(string); ok {
			cm.Data[name] = text
		}
	}
	return configMaps.Create(ctx, cm, metav1.CreateOptions{FieldManager: fieldManager})
}

// printResult prints the defaults, and the DaemonSets to which the switch does not apply now.
func printResult(defaults protect.Values, sets []appsv1.DaemonSet, out io.Writer) error {
	text := "The fleet is not protected. Each DaemonSet is updated by its own annotations.\n"
	if defaults.ProtectsFleet() {
		text = "The fleet is protected. These settings apply to each DaemonSet that does not have its own:\n"
		for _, key := range protect.Keys() {
			if defaults[key] != "" && key != protect.Annotation {
				text += fmt.Sprintf("    %s: %q\n", key, defaults[key])
			}
		}
	}
	var later, own, onDelete []string
	for _, ds := range sets {
		switch name := ds.Namespace + "/" + ds.Name; {
		case !maps.Equal(protect.CopyOf(ds.Annotations).Values, defaults.For(ds.Annotations)):
			later = append(later, name)
		case protect.IsOn(ds.Annotations) != defaults.ProtectsFleet():
			own = append(own, name)
		case protect.IsOn(ds.Annotations) && ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType:
			onDelete = append(onDelete, name)
		}
	}
	list := func(title string, names []string) {
		if len(names) > 0 {
			text += title + ": " + daemonset.Named(names) + "\n"
		}
	}
	list("These DaemonSets keep their settings until their update has ended, or their failed ConfigMap is corrected", later)
	list("These DaemonSets keep their settings, because they have their own "+protect.Annotation, own)
	list("These DaemonSets have no canary, because their update strategy is OnDelete", onDelete)
	_, err := io.WriteString(out, text)
	return err
}
