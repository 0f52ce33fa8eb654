package cache

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// Write is one change by a client, already decoded, patched, defaulted and validated.
type Write struct {
	Resource  schema.GroupResource // {"apps","daemonsets"}, {"","nodes"}, {"","pods"}, ...
	Namespace string
	Name      string
	// Object is the new object; nil deletes, unless NodeChange is set.
	Object Object
	// NodeChange replaces Object if Pod writes its Node. The Backend validates it.
	NodeChange *NodeChange
	// Pod is the pod whose token made the request; nil for users. For a relayed request it has only the namespace, host and account.
	Pod *corev1.Pod
	// Create fails with AlreadyExists when the object exists.
	Create bool
	// ResourceVersion and UID are preconditions: unless empty, they must match the cached object, or the write fails with Conflict.
	ResourceVersion string
	UID             types.UID
	// GracePeriodSeconds of a deletion. For a pod, nil uses the pod's own. For a Secret, see revisionmeta.IsWithdrawal.
	GracePeriodSeconds *int64
	// Foreground keeps a deleted DaemonSet or Job in the cache, as terminating, until its pods are gone.
	Foreground bool
	// Undo is set if Object is a DaemonSet that returns to one of its revisions, including the contents of its ConfigMaps.
	Undo bool
	// Author is the name in the client's certificate or "unix-socket", for the audit log.
	Author string
	// DryRun checks everything and changes nothing.
	DryRun bool
}

// NodeChange is a pod's write of its own Node.
type NodeChange struct {
	// Conditions and Annotations are added or replaced.
	Conditions  []corev1.NodeCondition
	Annotations map[string]string
	// RemovedConditions and RemovedAnnotations are removed if the pod's daemon has written them.
	RemovedConditions, RemovedAnnotations []string
	// Applier identifies a server-side apply by its field manager and subresource; "" for other writes. Conditions and Annotations then
	// replace those of the previous apply.
	Applier string
}
