package podapi

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
)

// Defaults publishes the ServiceAccount and the ConfigMap that every namespace has. They are in the cache only, and never stored. Its
// methods run in the agent's loop. The zero value publishes nothing.
type Defaults struct {
	Issuer *Issuer
	Store  *cluster.Store
}

// Publish updates the objects of a namespace. Call it after the namespace, or one of its ServiceAccounts or ConfigMaps, has changed in the
// cache. Stored objects take precedence.
func (d Defaults) Publish(namespace string) {
	if d.Issuer == nil {
		return
	}
	cache, accounts := d.Issuer.cache, objects.Resources[manifest.KindServiceAccount]
	ns, exists := cache.Get(objects.Resources[manifest.KindNamespace], "", namespace)
	if !exists {
		cache.Delete(accounts, namespace, podspec.DefaultAccount)
		cache.Delete(objects.ResourceConfigMaps, namespace, podspec.RootCAConfigMap)
		return
	}
	meta := func(kind, name string) metav1.ObjectMeta {
		// The uid changes with each deletion: kubectl delete waits for that.
		uid := daemonset.UID(kind, namespace, name, d.Store.Birth(objects.Key(manifest.Ref{Kind: kind, Namespace: namespace, Name: name})))
		return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: uid, CreationTimestamp: ns.GetCreationTimestamp()}
	}
	if _, exists := cache.Get(accounts, namespace, podspec.DefaultAccount); !exists {
		cache.Set(accounts, &corev1.ServiceAccount{ObjectMeta: meta(manifest.KindServiceAccount, podspec.DefaultAccount)})
	}
	d.publishCA(&corev1.ConfigMap{ObjectMeta: meta(manifest.KindConfigMap, podspec.RootCAConfigMap), Data: map[string]string{}})
}

// publishCA publishes a ConfigMap with this host's CA, unless a user has stored other content under its name. The CA of any host is not
// such content: a label or an export stores it, and it is wrong on all other hosts.
func (d Defaults) publishCA(c *corev1.ConfigMap) {
	ca, err := d.Issuer.CACertificate()
	if err != nil {
		return // PublishAll follows when the keys are loaded
	}
	if o, ok := d.Store.Get(objects.Key(manifest.Ref{Kind: manifest.KindConfigMap, Namespace: c.Namespace, Name: c.Name})); ok && !o.Deleted {
		cached, _ := d.Issuer.cache.Get(objects.ResourceConfigMaps, c.Namespace, c.Name)
		stored, ok := cached.(*corev1.ConfigMap)
		if !ok || !isHostCA(stored.Data[corev1.ServiceAccountRootCAKey]) {
			return
		}
		c = stored.DeepCopy()
	}
	c.Data[corev1.ServiceAccountRootCAKey] = string(ca)
	d.Issuer.cache.Set(objects.ResourceConfigMaps, c)
}

// PublishAll updates the objects of all namespaces.
func (d Defaults) PublishAll() {
	if d.Issuer == nil {
		return
	}
	for _, ns := range d.Issuer.cache.List(objects.Resources[manifest.KindNamespace], "", nil, nil) {
		d.Publish(ns.GetName())
	}
}
