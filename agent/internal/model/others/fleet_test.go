package others

import (
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// began is when the pods of the tests were created.
var began = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// fleet has hosts with a pod of every DaemonSet.
type fleet struct {
	*Pods
	mu         sync.Mutex
	reported   map[string]cluster.Status
	daemonSets []*appsv1.DaemonSet
	revisions  map[string]string // by DaemonSet
	hosts      []string
}

// Get implements Statuses.
func (f *fleet) Get(node, unit string) (cluster.Status, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	st, ok := f.reported[node+" "+unit]
	return st, ok
}

func newFleet(t testing.TB, cache *cache.Cache, hosts, daemonSets int) *fleet {
	t.Helper()
	f := &fleet{reported: map[string]cluster.Status{}, revisions: map[string]string{}}
	f.Pods = New(cache, f, slog.New(slog.DiscardHandler))
	for i := range daemonSets {
		name := fmt.Sprintf("agent-%02d", i)
		ds := &appsv1.DaemonSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("ds-" + name)},
			Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}},
				Spec: corev1.PodSpec{
					Volumes: []corev1.Volume{{Name: "proc", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/proc"}}}},
					Containers: []corev1.Container{{
						Name: "agent", Image: "registry.example/agent:1.2.3", Args: []string{"--log-level=info", "--path=/host/proc"},
						Env:          []corev1.EnvVar{{Name: "NODE", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "spec.nodeName"}}}},
						Ports:        []corev1.ContainerPort{{Name: "metrics", ContainerPort: 9100, HostPort: 9100}},
						VolumeMounts: []corev1.VolumeMount{{Name: "proc", MountPath: "/host/proc", ReadOnly: true}},
					}},
				},
			}},
		}
		manifest.Default(ds)
		f.daemonSets = append(f.daemonSets, ds)
		history := daemonset.NextHistory(nil, ds, nil)
		f.revisions[name] = daemonset.RevisionHash(history[0])
		f.SetDaemonSet(ds, history)
	}
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i)
		f.hosts = append(f.hosts, name)
		for _, ds := range f.daemonSets {
			f.report(name, ds, nil)
		}
		f.SetHost(&Host{Name: name, Address: fmt.Sprintf("10.1.%d.%d", i>>8, i&255)})
	}
	return f
}

// report changes what a host says of its pod.
func (f *fleet) report(host string, ds *appsv1.DaemonSet, change func(*daemonset.Status)) {
	s := daemonset.Status{
		Generation: 1, Placed: true, HasPod: true, Ready: true, Available: true, Updated: true, Phase: corev1.PodRunning, Created: began, Since: began,
		Revision: f.revisions[ds.Name], PodUID: f.uid(host, ds.Name),
		PodIPs: [2]netip.Addr{netip.MustParseAddr("10.88.0.7")}, ReadyContainers: 1,
	}
	if change != nil {
		change(&s)
	}
	f.mu.Lock()
	f.reported[host+" default/"+ds.Name] = cluster.Status{Node: host, Unit: "default/" + ds.Name, Body: s.Encode()}
	f.mu.Unlock()
	f.StatusChanged(types.NamespacedName{Namespace: "default", Name: ds.Name}, host)
}

// uid returns that of a host's pod.
func (f *fleet) uid(host, daemonSet string) types.UID {
	return types.UID(uuid.NewSHA1(uuid.Nil, []byte(host+daemonSet)).String())
}
