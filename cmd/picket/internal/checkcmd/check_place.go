package checkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	goruntime "runtime"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/protect"
)

// checkTarget holds the hosts to which the manifests would be applied: the fleet, or a single host that --node-labels describes.
type checkTarget struct {
	nodes  []*corev1.Node
	client kubernetes.Interface // nil: there is no fleet to ask
	// existing caches which objects exist in the fleet or in the files.
	existing map[manifest.Ref]bool
	defaults protect.Values // nil until they are needed
	// stored caches the DaemonSets of the fleet. The value is nil for a DaemonSet that does not exist.
	stored map[manifest.Ref]*appsv1.DaemonSet
	// storedKeys has the keys of the ConfigMaps and Secrets that objectExists has found in the fleet.
	storedKeys keysByObject
}

// agentTimeout is how long check waits for an agent. It can continue without one.
const agentTimeout = 5 * time.Second

func (c *checkCommand) resolveTarget(ctx context.Context) (*checkTarget, error) {
	if c.nodeLabels != nil {
		labels := map[string]string{corev1.LabelOSStable: "linux", corev1.LabelArchStable: goruntime.GOARCH}
		if goruntime.GOOS != "linux" { // this machine cannot be a host, so its processor says nothing about hosts
			labels[corev1.LabelArchStable] = "amd64"
		}
		if c.host != "" {
			labels[corev1.LabelHostname] = c.host
		}
		maps.Copy(labels, c.nodeLabels)
		name := cmp.Or(c.host, "a host with these labels")
		return &checkTarget{nodes: []*corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}}, existing: map[manifest.Ref]bool{}}, nil
	}
	client, err := c.factory.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // the request's URL does not help users
	}
	if err != nil {
		return nil, err
	}
	t := &checkTarget{client: client, existing: map[manifest.Ref]bool{}, stored: map[manifest.Ref]*appsv1.DaemonSet{}, storedKeys: keysByObject{}}
	for i := range nodes.Items {
		t.nodes = append(t.nodes, &nodes.Items[i])
	}
	return t, nil
}

// checkAgainst adds the placement of each valid workload to the report, and a warning for each referenced object that does not exist.
func (r *checkReport) checkAgainst(ctx context.Context, files []manifest.CheckedFile, t *checkTarget) error {
	for _, f := range files {
		for _, obj := range f.File.Objects {
			t.existing[manifest.RefOf(obj)] = true
			t.noteDefaults(obj)
		}
	}
	for i, f := range files {
		for _, obj := range f.File.Objects {
			needed := []manifest.Ref{{Kind: manifest.KindNamespace, Name: obj.GetNamespace()}}
			if ds, ok := manifest.Workload(obj); ok {
				if ref := manifest.RefOf(obj); !isRefused(f.Errors, ref) {
					r.Files[i].Placements = append(r.Files[i].Placements, placementOf(ref, ds, t.nodes))
					if err := r.addSettings(ctx, i, ref, ds, t); err != nil {
						return err
					}
					r.addWaves(i, ds, t)
					r.addGates(ctx, i, ds, t)
					if err := r.addApplyWarnings(ctx, i, ref, ds, t); err != nil {
						return err
					}
				}
				needed = slices.Concat(needed, manifest.NeededConfigs(ds), manifest.NeededAccounts(ds), manifest.NeededClasses(ds))
			}
			for _, ref := range needed {
				exists, err := t.objectExists(ctx, ref)
				if err != nil {
					return err
				}
				if !exists {
					r.addFinding(i, finding{
						Severity: severityWarning, Object: manifest.RefOf(obj).String(), Message: fmt.Sprintf("%s is required, but is not in these files or in the fleet", ref),
					})
				}
			}
		}
	}
	r.addDurations(ctx, t)
	return nil
}

// isRefused reports whether there are errors in the object itself.
func isRefused(errs manifest.Errors, ref manifest.Ref) bool {
	return slices.ContainsFunc(errs, func(e manifest.Error) bool { return e.Ref == ref })
}

func placementOf(ref manifest.Ref, ds *appsv1.DaemonSet, nodes []*corev1.Node) placement {
	p := placement{workload: ds, Object: ref.String(), isJob: ref.Kind == manifest.KindJob, Hosts: []string{}, Overrides: overridesOf(ds, nodes)}
	known := map[string]int{}
	for _, node := range nodes {
		name, here := node.Name, daemonset.Place(ds, node)
		if here.ShouldRun {
			p.Hosts = append(p.Hosts, name)
			continue
		}
		at, ok := known[here.Reason]
		if !ok {
			at = len(p.Others)
			known[here.Reason] = at
			p.Others = append(p.Others, excludedHosts{Reason: here.Reason})
		}
		p.Others[at].Hosts = append(p.Others[at].Hosts, name)
	}
	return p
}

// addWaves adds the waves to the DaemonSet's placement, which is the file's last placement, and warns about empty waves.
func (r *checkReport) addWaves(file int, ds *appsv1.DaemonSet, t *checkTarget) {
	placements := r.Files[file].Placements
	p := &placements[len(placements)-1]
	for _, w := range daemonset.HostsByWave(ds, t.nodes) {
		p.Waves = append(p.Waves, checkedWave{Selector: w.Selector, Hosts: w.Hosts, SoakSeconds: int64(w.Soak / time.Second), Hold: w.Hold})
		if w.Doubt != "" && t.client != nil { // the single host of --node-labels leaves all other waves empty
			field := field.NewPath("metadata", "annotations").Key(protect.Waves).String()
			r.addFinding(file, finding{Severity: severityWarning, Object: p.Object, Field: field, Message: w.Doubt})
		}
	}
}

// objectExists reports whether an object is in the fleet or comes with the files. Without a fleet it returns true, because nothing can be
// checked.
func (t *checkTarget) objectExists(ctx context.Context, ref manifest.Ref) (bool, error) {
	if t.client == nil || ref.Name == "" {
		return true, nil
	}
	if exists, known := t.existing[ref]; known {
		return exists, nil
	}
	var config any
	var err error
	switch core := t.client.CoreV1(); ref.Kind {
	case manifest.KindNamespace:
		_, err = core.Namespaces().Get(ctx, ref.Name, metav1.GetOptions{})
	case manifest.KindRuntimeClass:
		_, err = t.client.NodeV1().RuntimeClasses().Get(ctx, ref.Name, metav1.GetOptions{})
	case manifest.KindServiceAccount:
		_, err = core.ServiceAccounts(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case manifest.KindSecret:
		config, err = core.Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	default:
		config, err = core.ConfigMaps(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return false, err
	}
	if err == nil {
		t.storedKeys[ref] = podspec.KeysOf(config)
	}
	t.existing[ref] = err == nil
	return t.existing[ref], nil
}

// storedDaemonSet returns the fleet's version of a DaemonSet, or nil if it has none.
func (t *checkTarget) storedDaemonSet(ctx context.Context, ds *appsv1.DaemonSet) (*appsv1.DaemonSet, error) {
	ref := manifest.RefOf(ds)
	if stored, ok := t.stored[ref]; ok {
		return stored, nil
	}
	stored, err := t.client.AppsV1().DaemonSets(ds.Namespace).Get(ctx, ds.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		stored = nil
	case err != nil:
		return nil, err
	default:
		stored.TypeMeta = ds.TypeMeta // the client drops it
	}
	t.stored[ref] = stored
	return stored, nil
}
