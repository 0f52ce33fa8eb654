package podapi

import (
	"errors"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/podspec"
)

// RootCAConfigMap is the CA bundle of the pod API. Each host provides its own, and none is stored.
const RootCAConfigMap = "kube-root-ca.crt"

// Defaults publishes the ServiceAccount and the ConfigMap that every namespace has. They are in the cache only, and never stored. Its
// methods run in the agent's loop. The zero value publishes nothing.
type Defaults struct {
	Issuer *Issuer
	Store  *cluster.Store
}

// Publish updates the objects of a namespace. Call it after the namespace, or one of its ServiceAccounts or ConfigMaps, has changed in the
// cache. A stored ServiceAccount takes precedence. A stored ConfigMap does not, because each host has its own authority.
func (d Defaults) Publish(namespace string) {
	if d.Issuer == nil {
		return
	}
	cache, accounts := d.Issuer.cache, objects.Resources[manifest.KindServiceAccount]
	ns, exists := cache.Get(objects.Resources[manifest.KindNamespace], "", namespace)
	if !exists {
		cache.Delete(accounts, namespace, podspec.DefaultAccount)
		cache.Delete(objects.ResourceConfigMaps, namespace, RootCAConfigMap)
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
	if ca, err := d.Issuer.CACertificate(); err == nil { // else PublishAll follows when the keys are loaded
		cache.Set(objects.ResourceConfigMaps, &corev1.ConfigMap{
			ObjectMeta: meta(manifest.KindConfigMap, RootCAConfigMap), Data: map[string]string{corev1.ServiceAccountRootCAKey: string(ca)},
		})
	}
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

// CheckWrite refuses to store the ConfigMap, because the write would have no effect.
func (d Defaults) CheckWrite(w api.Write) error {
	if d.Issuer == nil || w.Resource != objects.ResourceConfigMaps || w.Name != RootCAConfigMap {
		return nil
	}
	return apierrors.NewForbidden(w.Resource, w.Name, errors.New("this name is reserved for the CA bundle of each host's pod API: use another name"))
}
