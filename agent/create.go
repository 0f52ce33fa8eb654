package agent

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/hostinfo"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
)

// createPod starts a pod of a revision: the warm one, if there is one, or else a new one. It does not wait for the disk: if a power
// cut loses the pod's record, the planner creates another pod, under another name.
func (l *loop) createPod(d *entry, action daemonset.Action, now time.Time) (name string, err error) {
	of := types.NamespacedName{Namespace: d.object.Namespace, Name: d.object.Name}
	if h := l.pods.WarmOf(of, action.Revision, d.restartConfig()); h != nil {
		unusable := l.takenPort(h.Pod)
		if unusable == "" && !h.ImagesOnly && h.Network != "" && h.Network != l.networkInputs(h.Pod) {
			unusable = "the host's network settings have changed since its network was created"
		}
		if unusable == "" {
			l.pods.Release(h, now)
			return h.Pod.Name, nil
		}
		l.pods.Discard(h.Pod.UID, unusable)
	}
	p, err := l.newPod(d, action.Revision)
	if err != nil {
		return "", err
	}
	return p.Name, l.startPod(p, now)
}

// preparePod creates the warm pod of a revision, or only pulls its images. It keeps what is there already.
func (l *loop) preparePod(name types.NamespacedName, d *entry, revision string, imagesOnly bool, now time.Time) error {
	if h := l.pods.WarmOf(name, revision, d.restartConfig()); h != nil {
		if !imagesOnly && h.ImagesOnly {
			l.pods.Complete(h, l.networkInputs(h.Pod), now)
		}
		return nil
	}
	p, err := l.newPod(d, revision)
	if err != nil {
		return err
	}
	l.pods.Prepare(p, imagesOnly, l.networkInputs(p), now)
	return nil
}

// networkInputs returns a hash of the host's settings that a new network for the pod would copy.
func (l *loop) networkInputs(p *corev1.Pod) string {
	if p.Spec.HostNetwork {
		return ""
	}
	return hostinfo.PodNetworkInputs(hostinfo.NetSysctls, l.fleet.settings.cniConf)
}

// newPod returns a new pod of a revision.
func (l *loop) newPod(d *entry, hash string) (*corev1.Pod, error) {
	revision, err := revisionNamed(d.revisions, hash)
	if err != nil {
		return nil, err
	}
	share := daemonset.NewNameShare(l.node.Name, l.rosterNames)
	for {
		number := l.podNumber()
		if !share.Has(number) {
			continue
		}
		p, err := daemonset.NewPod(d.object, revision, l.node.Current, number)
		if err != nil {
			return nil, err
		}
		// If the state file was lost while the clock was behind, its new numbers may have been used before.
		if _, stray := l.strays[p.UID]; !stray && !l.pods.Taken(p) {
			manifest.DefaultPod(p)
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, daemonset.AnnotationConfig, d.config)
			return p, nil
		}
	}
}

// adoptWarm keeps a warm pod of an earlier agent, unless its DaemonSet is not known or the host was renamed. The planner decides
// whether the pod is still needed.
func (l *loop) adoptWarm(h *pods.Pod) {
	switch d := l.entryOf(pods.Owner(h.Pod)); {
	case d.object == nil:
		l.pods.Discard(h.Pod.UID, "its DaemonSet is not known")
	case h.Pod.Spec.NodeName != l.node.Name:
		l.pods.Discard(h.Pod.UID, "the host was renamed")
	}
	h.Since = l.now() // the time while no agent ran does not count
}
