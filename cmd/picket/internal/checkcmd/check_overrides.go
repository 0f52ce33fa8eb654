package checkcmd

import (
	"cmp"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
)

// checkedOverride lists the hosts that would get an override.
type checkedOverride struct {
	Number   int      `json:"number"` // from 1; 0 for the hosts that match no override
	Name     string   `json:"name,omitempty"`
	Selector string   `json:"selector,omitempty"`
	Hosts    []string `json:"hosts"`
}

// overridesOf groups the hosts that would run a daemon set by their override. The hosts without an override come last.
func overridesOf(ds *appsv1.DaemonSet, nodes []*corev1.Node) []checkedOverride {
	set, _ := overrides.Parse(&ds.Spec.Template) // the daemon set is valid
	if set.Len() == 0 {
		return nil
	}
	groups := make([]checkedOverride, set.Len()+1)
	for i := range groups {
		groups[i] = (checkedOverride{Number: i, Selector: set.Selector(i), Hosts: []string{}})
		if set.Name(i) != set.Selector(i) {
			groups[i].Name = set.Name(i)
		}
	}
	for _, n := range nodes {
		if daemonset.Place(ds, n).ShouldRun {
			g := &groups[set.Match(n.Labels)]
			g.Hosts = append(g.Hosts, n.Name)
		}
	}
	return append(groups[1:], groups[0])
}

// String returns "override 1, gpu (gpu=true): 2 hosts (host-01, host-02)".
func (o checkedOverride) String() string {
	text := fmt.Sprintf("override %d (%s): ", o.Number, o.Selector)
	if o.Number == 0 {
		text = "no override: "
	} else if o.Name != "" {
		text = fmt.Sprintf("override %d, %s (%s): ", o.Number, o.Name, o.Selector)
	}
	if len(o.Hosts) == 0 {
		return text + "no hosts"
	}
	return text + cli.Pluralize(len(o.Hosts), "host") + " (" + daemonset.Named(o.Hosts) + ")"
}

// printPods prints the pods that the workloads would run on the host of --host. The report goes to stderr, unless it has no findings.
func (c *checkCommand) printPods(r *checkReport, files []manifest.CheckedFile, t *checkTarget) error {
	i := slices.IndexFunc(t.nodes, func(n *corev1.Node) bool { return n.Name == c.host })
	if i < 0 {
		return fmt.Errorf("the fleet has no host %q; list the hosts with picket get nodes, or describe the host with --node-labels", c.host)
	}
	if r.Errors+r.Warnings > 0 {
		if err := r.print(c.streams.ErrOut); err != nil || r.Errors > 0 {
			return cmp.Or(err, cmdutil.ErrExit)
		}
	}
	*c.output.OutputFormat = cmp.Or(*c.output.OutputFormat, "yaml")
	printer, err := c.output.ToPrinter()
	if err != nil {
		return err
	}
	result := fmt.Errorf("no DaemonSet or Job in these files would run on %s", c.host)
	for _, f := range files {
		for _, obj := range f.File.Objects {
			obj = obj.DeepCopyObject().(manifest.Object)
			manifest.Default(obj)
			ds, ok := manifest.Workload(obj)
			if !ok || len(ds.Spec.Template.Spec.Containers) == 0 { // a Job that only reboots has no pod
				continue
			}
			if here := daemonset.Place(ds, t.nodes[i]); !here.ShouldRun {
				fmt.Fprintf(c.streams.ErrOut, "%s would not run on %s: %s\n", manifest.RefOf(obj), c.host, here.Reason)
				continue
			}
			pod, err := podOn(ds, t.nodes[i])
			if err != nil {
				return err
			}
			result = printer.PrintObj(pod, c.streams.Out)
			if result != nil {
				return result
			}
		}
	}
	return result
}

// podOn returns the pod that a host would create, without the name, owner and revision, which depend on the stored object.
func podOn(ds *appsv1.DaemonSet, node *corev1.Node) (*corev1.Pod, error) {
	pod, err := daemonset.NewPod(ds, daemonset.NextHistory(nil, ds, nil)[0], node, 0)
	if err != nil {
		return nil, err
	}
	manifest.DefaultPod(pod)
	pod.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	pod.Name, pod.UID, pod.Generation, pod.OwnerReferences = "", "", 0, nil
	delete(pod.Labels, appsv1.ControllerRevisionHashLabelKey)
	return pod, nil
}
