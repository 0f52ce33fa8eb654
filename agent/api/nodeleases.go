package api

import (
	"net/http"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/statusof"
)

// `kubectl describe node` reads a node's last heartbeat from its Lease in kube-node-lease. These Leases are synthesized on request.

// nodeLeaseSeconds is a kubelet's default. Clients consider a host down when its Lease has not been renewed for so long.
const nodeLeaseSeconds int32 = 40

func (c *call) isNodeLease() bool {
	return c.resource.Kind == "Lease" && c.namespace == corev1.NamespaceNodeLease
}

func (o *objectReader) serveNodeLeases(w http.ResponseWriter, c *call) error {
	nodes := corev1.Resource("nodes")
	switch c.verb {
	case verbGet:
		node, ok := o.cache.Get(nodes, "", c.name)
		if !ok {
			return apierrors.NewNotFound(c.resource.GroupResource(), c.name)
		}
		return c.writeObject(w, http.StatusOK, o.nodeLease(node.(*corev1.Node)))
	case verbList:
		_, sel, err := c.listOptions()
		if err != nil {
			return err
		}
		var leases []cache.Object
		for _, node := range o.cache.List(nodes, "", nil, nil) {
			if lease := o.nodeLease(node.(*corev1.Node)); sel.Matches(lease) {
				leases = append(leases, lease)
			}
		}
		return c.writeList(w, listMeta(o.cache.CurrentVersion()), slices.Values(leases))
	}
	return apierrors.NewMethodNotSupported(c.resource.GroupResource(), c.verb)
}

// nodeLease returns a Lease whose renewTime is now, or the time when this host lost contact with the node. It has no renewTime if that
// time is unknown.
func (o *objectReader) nodeLease(node *corev1.Node) cache.Object {
	lease := &coordinationv1.Lease{
		TypeMeta: metav1.TypeMeta{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: corev1.NamespaceNodeLease, Name: node.Name, UID: daemonset.UID("Lease", corev1.NamespaceNodeLease, node.Name, 0),
			CreationTimestamp: node.CreationTimestamp, ResourceVersion: node.ResourceVersion,
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
		},
		Spec: coordinationv1.LeaseSpec{HolderIdentity: &node.Name, LeaseDurationSeconds: new(nodeLeaseSeconds)},
	}
	if !o.isUnreachable(node.Name) {
		lease.Spec.RenewTime = new(metav1.NowMicro())
	} else if since := statusof.Node(node, corev1.NodeReady).LastTransitionTime; !since.IsZero() {
		lease.Spec.RenewTime = new(metav1.NewMicroTime(since.Time))
	}
	return lease
}
