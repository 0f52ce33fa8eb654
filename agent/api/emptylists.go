package api

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/table"
)

// emptyResources can be read, and never have objects. Log shippers watch them to find the owners of pods, and wait until the lists arrive.
// They are absent from discovery and OpenAPI, so that kubectl and Helm refuse a manifest with such a kind before they send it.
var emptyResources = []*resource{
	newEmptyResource(appsv1.SchemeGroupVersion, "deployments", "Deployment"),
	newEmptyResource(appsv1.SchemeGroupVersion, "replicasets", "ReplicaSet"),
	newEmptyResource(appsv1.SchemeGroupVersion, "statefulsets", "StatefulSet"),
	newEmptyResource(batchv1.SchemeGroupVersion, "cronjobs", "CronJob"),
}

func newEmptyResource(gv schema.GroupVersion, name, kind string) *resource {
	return &resource{GroupVersion: gv, Name: name, Kind: kind, Namespaced: true, Verbs: readVerbs, Table: &table.Plain}
}
