package manifest

import "strings"

// hints explains, for each kind that needs Kubernetes, why it has no effect and what to use instead.
var hints = buildHints()

func buildHints() map[string]string {
	byKind := map[string]string{}
	for _, hint := range []struct{ kinds, text string }{
		{"Role RoleBinding ClusterRole ClusterRoleBinding", "only apiVersion rbac.authorization.k8s.io/v1 is served"},
		{"Service Endpoints EndpointSlice Ingress IngressClass", "there is no service network: reach the pods at their hosts' addresses, with hostNetwork or hostPort"},
		{"NetworkPolicy", "it is not enforced: use the hosts' firewall"},
		{"Deployment StatefulSet ReplicaSet ReplicationController Pod", "only DaemonSets are run: make it one, with a nodeSelector for the hosts that are to run it"},
		{"Job CronJob", "nothing is run once: use an init container of a DaemonSet, or a systemd timer"},
		{"PersistentVolume PersistentVolumeClaim StorageClass CSIDriver CSINode VolumeSnapshotClass", "volumes are not provisioned: mount a directory of the host with hostPath"},
		{"CustomResourceDefinition APIService MutatingWebhookConfiguration ValidatingWebhookConfiguration", "there is no API server to extend: a program that needs this does not work here"},
		{"PriorityClass", "nothing is preempted: the pods run without it"},
		{"RuntimeClass", "only apiVersion node.k8s.io/v1 is served"},
		{"DeviceClass ResourceClaim ResourceClaimTemplate", "there is no dynamic resource allocation: mount the device with hostPath"},
		{"PodDisruptionBudget", "what an update may take down is updateStrategy.rollingUpdate.maxUnavailable of the DaemonSet"},
		{"HorizontalPodAutoscaler VerticalPodAutoscaler", "there is one pod on every host that fits, whatever the load"},
		{"LimitRange ResourceQuota", "namespaces have no limits: write them into the pods"},
		{"Kustomization", "it is for kustomize: picket apply -k takes the directory, and picket kustomize DIR | picket check - looks at it"},
	} {
		for kind := range strings.FieldsSeq(hint.kinds) {
			byKind[kind] = hint.text
		}
	}
	return byKind
}

// Hint returns why the document was skipped and, if possible, what to use instead.
func (s Skipped) Hint() string {
	if hint, ok := hints[s.Kind]; ok {
		return hint
	}
	return "picket does not serve this kind"
}
