package api

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	kjson "sigs.k8s.io/json"
)

// prepareDebug adds the vouchers and the recent writes to a request that adds debug containers to a pod on another host.
//
// Only a strategic merge patch, as kubectl debug sends it, gets vouchers. An update repeats the containers that the host has reported, and
// the host may have invented them. A dry run gets none, as in prepareRemote.
func (h *hostClient) prepareDebug(c *call, q *hostRequest, known *corev1.Pod, body []byte) error {
	if c.sub == nil || c.sub.Name != "ephemeralcontainers" || c.dryRun || h.vouch == nil ||
		types.PatchType(mediaType(q.contentType)) != types.StrategicMergePatchType {
		return nil
	}
	var requested corev1.Pod
	var patch map[string]any
	if kjson.UnmarshalCaseSensitivePreserveInts(body, &requested) != nil || kjson.UnmarshalCaseSensitivePreserveInts(body, &patch) != nil ||
		len(requested.Spec.EphemeralContainers) == 0 {
		return nil // the host reports an invalid patch
	}
	added := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace, UID: known.UID},
		Spec:       corev1.PodSpec{EphemeralContainers: requested.Spec.EphemeralContainers},
	}
	if h.podHosts != nil {
		q.needs = h.podHosts.RecentWrites(added)
	}
	if err := h.vouch(known.Spec.NodeName, added); err != nil || len(added.Annotations) == 0 {
		return err
	}
	for key, voucher := range added.Annotations {
		if err := unstructured.SetNestedField(patch, voucher, "metadata", "annotations", key); err != nil {
			return errPatch(body, err)
		}
	}
	vouched, err := json.Marshal(patch)
	q.body = encodedBody(vouched)
	return err
}
