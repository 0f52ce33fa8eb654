package api

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/picketd/picket/agent/api/internal/table"
)

// emptyResources can be read, and never have objects. Log shippers and kube-state-metrics watch them, and wait until the lists arrive.
// They are absent from discovery and OpenAPI, so that kubectl and Helm refuse a manifest with such a kind before they send it.
var emptyResources = []*resource{
	newEmptyResource(appsv1.SchemeGroupVersion, "deployments", "Deployment"),
	newEmptyResource(appsv1.SchemeGroupVersion, "replicasets", "ReplicaSet"),
	newEmptyResource(appsv1.SchemeGroupVersion, "statefulsets", "StatefulSet"),
	newEmptyResource(batchv1.SchemeGroupVersion, "cronjobs", "CronJob"),
	newEmptyResource(corev1.SchemeGroupVersion, "limitranges", "LimitRange"),
	newEmptyResource(corev1.SchemeGroupVersion, "persistentvolumeclaims", "PersistentVolumeClaim"),
	newEmptyResource(corev1.SchemeGroupVersion, "replicationcontrollers", "ReplicationController"),
	newEmptyResource(corev1.SchemeGroupVersion, "resourcequotas", "ResourceQuota"),
	newEmptyResource(schema.GroupVersion{Group: "autoscaling", Version: "v2"}, "horizontalpodautoscalers", "HorizontalPodAutoscaler"),
	newEmptyResource(networkingv1.SchemeGroupVersion, "ingresses", "Ingress"),
	newEmptyClusterResource(networkingv1.GroupName, "ingressclasses", "IngressClass"),
	newEmptyClusterResource("", "persistentvolumes", "PersistentVolume"),
	newEmptyClusterResource("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "MutatingWebhookConfiguration"),
	newEmptyClusterResource("admissionregistration.k8s.io", "validatingwebhookconfigurations", "ValidatingWebhookConfiguration"),
	newEmptyClusterResource("certificates.k8s.io", "certificatesigningrequests", "CertificateSigningRequest"),
	newEmptyClusterResource("storage.k8s.io", "storageclasses", "StorageClass"),
	newEmptyClusterResource("storage.k8s.io", "volumeattachments", "VolumeAttachment"),
}

func newEmptyResource(gv schema.GroupVersion, name, kind string) *resource {
	return &resource{GroupVersion: gv, Name: name, Kind: kind, Namespaced: true, Verbs: readVerbs, Table: &table.Plain}
}

func newEmptyClusterResource(group, name, kind string) *resource {
	r := newEmptyResource(schema.GroupVersion{Group: group, Version: "v1"}, name, kind)
	r.Namespaced = false
	return r
}
