package objects

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// Accounts reads the ServiceAccounts in a cache.
type Accounts struct{ Cache *cache.Cache }

// AccountPullSecrets implements podspec.Accounts.
func (a Accounts) AccountPullSecrets(namespace, name string) []corev1.LocalObjectReference {
	if account, ok := a.Cache.Get(Resources[manifest.KindServiceAccount], namespace, name); ok {
		return account.(*corev1.ServiceAccount).ImagePullSecrets
	}
	return nil
}

// PullSecrets is manifest.PullSecrets with the Secrets of the DaemonSet's ServiceAccounts.
func (a Accounts) PullSecrets(ds *appsv1.DaemonSet) []corev1.LocalObjectReference {
	template := &ds.Spec.Template
	all := manifest.PullSecrets(template)
	for part := range overrides.Parts(template) {
		if len(template.Spec.ImagePullSecrets) > 0 || (part != &template.Spec && part.ServiceAccountName == "") {
			continue
		}
		for _, secret := range podspec.WithAccountSecrets(a, ds.Namespace, part).ImagePullSecrets {
			if !slices.Contains(all, secret) {
				all = append(all, secret)
			}
		}
	}
	return all
}
