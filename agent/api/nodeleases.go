package api

import (
	"net/http"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// `kubectl describe node` reads a node's last heartbeat from its Lease in kube-node-lease. These Leases are synthesized on request.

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
		var leases []Object
		for _, node := range o.cache.List(nodes, "", nil, nil) {
			if lease := o.nodeLease(node.(*corev1.Node)); sel.matches(lease) {
				leases = append(leases, lease)
			}
		}
		return c.writeList(w, listMeta(o.cache.currentVersion()), slices.Values(leases))
	}
	return apierrors.NewMethodNotSupported(c.resource.GroupResource(), c.verb)
}

// nodeLease returns a Lease whose renewTime is now, or the time when the fleet lost contact with the host.
func (o *objectReader) nodeLease(node *corev1.Node) Object {
	renewTime := metav1.NowMicro()
	if o.isUnreachable(node.Name) {
		renewTime = metav1.NewMicroTime(readyCondition(node).LastTransitionTime.Time)
	}
	return &coordinationv1.Lease{
		TypeMeta:   metav1.TypeMeta{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease"},
		ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: node.Name, CreationTimestamp: node.CreationTimestamp, ResourceVersion: node.ResourceVersion},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: &node.Name, RenewTime: &renewTime},
	}
}
