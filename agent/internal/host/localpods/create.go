package localpods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// CreatePod starts a pod of a revision: the warm pod if it exists, or else a new pod. It does not wait for the disk: if a power failure
// loses the pod's record, the planner creates another pod with another name.
func (m *Manager) CreatePod(d *specs.Entry, action daemonset.Action, now time.Time) (name string, err error) {
	of := types.NamespacedName{Namespace: d.Object.Namespace, Name: d.Object.Name}
	if h := m.warmOf(of, d, action.Revision); h != nil {
		unusable := m.unavailablePort(h.Pod)
		if unusable == "" && !h.ImagesOnly && h.Network != "" && h.Network != m.networkInputs(h.Pod) {
			unusable = "the host's network settings changed after the pod's network was created"
		}
		if unusable == "" && m.Pods.MissesLayers(h) {
			unusable = "it lacks the files that the previous container has written"
		}
		if unusable == "" {
			m.Pods.Release(h, now)
			warnOfMissingKeys(m.Env, h.Pod)
			return h.Pod.Name, nil
		}
		m.Pods.Discard(h.Pod.UID, unusable)
	}
	p, err := m.NewPod(d, action.Revision)
	if err == nil {
		err = m.startPod(p, now)
	}
	if err != nil {
		return "", err
	}
	warnOfMissingKeys(m.Env, p)
	return p.Name, nil
}

// warmOf returns the warm pod of a revision; nil if there is none, or if a change of its ConfigMaps or Secrets would replace it.
func (m *Manager) warmOf(name types.NamespacedName, d *specs.Entry, revision string) *pods.Pod {
	return m.Pods.ByOwner.WarmOf(name, revision, func(h *pods.Pod) bool {
		return d.RestartConfig() == "" || m.specs.HasCurrentConfig(h.Pod)
	})
}

// PreparePod creates the warm pod of a revision, or only pulls its images. It reuses an existing warm pod.
func (m *Manager) PreparePod(name types.NamespacedName, d *specs.Entry, revision string, imagesOnly bool, now time.Time) error {
	if h := m.warmOf(name, d, revision); h != nil {
		if !imagesOnly && h.ImagesOnly {
			m.Pods.CompleteWarm(h, m.networkInputs(h.Pod), now)
		}
		return nil
	}
	p, err := m.NewPod(d, revision)
	if err != nil {
		return err
	}
	m.Pods.Prepare(p, imagesOnly, m.networkInputs(p), now)
	return nil
}

// networkInputs returns a hash of the host's settings that a new network for the pod would copy.
func (m *Manager) networkInputs(p *corev1.Pod) string {
	if p.Spec.HostNetwork {
		return ""
	}
	return hostinfo.PodNetworkInputs(hostinfo.NetSysctls, m.Fleet.Settings.CniConf)
}

// NewPod returns a new pod of a revision.
func (m *Manager) NewPod(d *specs.Entry, hash string) (*corev1.Pod, error) {
	revision, err := specs.RevisionNamed(d.Revisions, hash)
	if err != nil {
		return nil, err
	}
	share := daemonset.NewNameShare(m.Node.Name, m.hosts.RosterNames)
	for {
		number := m.PodNumber()
		if !share.Has(number) {
			continue
		}
		p, err := daemonset.NewPod(d.Object, revision, m.Node.Current, number)
		if err != nil {
			return nil, err
		}
		// If the state file was lost while the clock was behind, its new numbers may have been used before.
		if _, stray := m.Strays[p.UID]; !stray && !m.Pods.IsNameOrUIDInUse(p) {
			manifest.DefaultPod(p)
			pod.RequireRuntimeClass(p)
			m.setOverhead(p)
			if contents := revision.Annotations[revisionmeta.AnnotationContents]; contents != "" {
				metav1.SetMetaDataAnnotation(&p.ObjectMeta, revisionmeta.AnnotationContents, contents)
			}
			delete(p.Annotations, daemonset.AnnotationConfig) // the template may have one
			if config := m.specs.InitialConfigOf(p); config != "" {
				metav1.SetMetaDataAnnotation(&p.ObjectMeta, daemonset.AnnotationConfig, config)
			}
			return p, nil
		}
	}
}

// setOverhead gives a DaemonSet's pod the overhead of its RuntimeClass.
func (m *Manager) setOverhead(p *corev1.Pod) {
	if name := p.Spec.RuntimeClassName; name != nil {
		obj, _ := m.Cache.Get(objects.ResourceRuntimeClasses, "", *name)
		class, _ := obj.(*nodev1.RuntimeClass)
		p.Spec.Overhead = manifest.PodOverhead(class)
	}
}

// adoptWarm keeps a warm pod of an earlier agent, unless its DaemonSet is not known or the host was renamed. The planner decides
// whether the pod is still needed.
func (m *Manager) adoptWarm(h *pods.Pod) {
	switch d := m.specs.EntryOf(pods.Owner(h.Pod)); {
	case d.Object == nil:
		m.Pods.Discard(h.Pod.UID, "its DaemonSet is not known")
	case h.Pod.Spec.NodeName != m.Node.Name:
		m.Pods.Discard(h.Pod.UID, "the host was renamed")
	}
	h.Since = m.Now() // the agent's downtime does not count
}
