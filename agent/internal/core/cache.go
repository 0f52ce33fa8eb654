package core

import (
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// ConfigReader returns ConfigMaps, Secrets, RuntimeClasses and Services to the pods' workers. It reads the cache, never the loop.
type ConfigReader struct{ Cache *cache.Cache }

// ConfigMap returns a ConfigMap. The caller must not change it.
func (c ConfigReader) ConfigMap(namespace, name string) (*corev1.ConfigMap, bool) {
	obj, _ := c.Cache.Get(objects.ResourceConfigMaps, namespace, name)
	cm, ok := obj.(*corev1.ConfigMap)
	return cm, ok
}

// PodConfigReader is a ConfigReader that gives a pod the contents of its revision.
type PodConfigReader struct {
	ConfigReader
	Store objects.Getter
}

// ConfigMapFor returns a ConfigMap as a pod sees it; nil if it does not exist for the pod.
func (c PodConfigReader) ConfigMapFor(p *corev1.Pod, name string) (*corev1.ConfigMap, error) {
	switch state, id := revisionmeta.StateOf(objects.PodRevision(c.Cache, p), name); state {
	case revisionmeta.Pinned:
		return objects.Snapshot{DaemonSet: pods.Owner(p), Entry: name, ID: id}.Read(c.Store)
	case revisionmeta.Missing:
		return nil, nil
	default:
		live, _ := c.ConfigMap(p.Namespace, name)
		return live, nil
	}
}

// SecretFor returns a Secret as a pod sees it; nil if it does not exist for the pod. If the revision's content is erased, that is the
// present Secret.
func (c PodConfigReader) SecretFor(p *corev1.Pod, name string) (*corev1.Secret, revisionmeta.State, error) {
	entry := revisionmeta.EntryOf(manifest.KindSecret, name)
	switch state, id := revisionmeta.StateOf(objects.PodRevision(c.Cache, p), entry); state {
	case revisionmeta.Pinned:
		data, err := objects.Snapshot{DaemonSet: pods.Owner(p), Entry: entry, ID: id}.Read(c.Store)
		if err != nil {
			return nil, state, err
		}
		return &corev1.Secret{Data: data.BinaryData}, state, nil
	case revisionmeta.Missing:
		return nil, state, nil
	default:
		live, _ := c.Secret(p.Namespace, name)
		return live, state, nil
	}
}

// AccountPullSecrets implements podspec.Accounts.
func (c ConfigReader) AccountPullSecrets(namespace, name string) []corev1.LocalObjectReference {
	return objects.Accounts(c).AccountPullSecrets(namespace, name)
}

// RuntimeHandler implements pod.RuntimeClasses.
func (c ConfigReader) RuntimeHandler(class string) (string, bool) {
	obj, _ := c.Cache.Get(objects.ResourceRuntimeClasses, "", class)
	if found, ok := obj.(*nodev1.RuntimeClass); ok {
		return found.Handler, true
	}
	return "", false
}

// LinkedServices implements pod.Services. Containers get no variables for Services while the fleet has no ServiceCIDR.
func (c ConfigReader) LinkedServices(namespace string) (list []*corev1.Service) {
	if c.Cache.Len(objects.ResourceServiceCIDRs) == 0 {
		return nil
	}
	for _, obj := range c.Cache.List(objects.ResourceServices, namespace, nil, nil) {
		list = append(list, obj.(*corev1.Service))
	}
	return list
}

// Secret returns a Secret. The caller must not change it.
func (c ConfigReader) Secret(namespace, name string) (*corev1.Secret, bool) {
	obj, _ := c.Cache.Get(objects.ResourceSecrets, namespace, name)
	s, ok := obj.(*corev1.Secret)
	return s, ok
}

// NodeObject returns a host's Node from the cache; nil if there is none. The caller must not change it.
func (e *Env) NodeObject(name string) *corev1.Node {
	o, _ := e.Cache.Get(nodes.Resource, "", name)
	n, _ := o.(*corev1.Node)
	return n
}

// OwnPods lists the pods of this host.
func OwnPods(e *Env) (list []*corev1.Pod) {
	for _, o := range e.Cache.Stored(pods.Resource) {
		if p := o.(*corev1.Pod); p.Spec.NodeName == e.Node.Name {
			list = append(list, p)
		}
	}
	return list
}

// ListCached lists the objects of a resource that are of type T. The caller must not change them.
func ListCached[T any](e *Env, resource schema.GroupResource) []T {
	var list []T
	for _, o := range e.Cache.List(resource, "", labels.Everything(), fields.Everything()) {
		if t, ok := any(o).(T); ok {
			list = append(list, t)
		}
	}
	return list
}
