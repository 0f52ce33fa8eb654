package manifest

import "strings"

// hints explains, for each kind that needs Kubernetes, why it has no effect and what to use instead.
var hints = buildHints()

func buildHints() map[string]string {
	byKind := map[string]string{}
	for _, hint := range []struct{ kinds, text string }{
		{"Role RoleBinding ClusterRole ClusterRoleBinding", "only apiVersion rbac.authorization.k8s.io/v1 is served"},
		{"Endpoints EndpointSlice", "endpoints cannot be written: give the Service a selector, and picket derives them from the selected pods"},
		{"Ingress IngressClass", "picket has no Ingress API: use hostNetwork, hostPort or a Service"},
		{"ServiceCIDR", "only apiVersion networking.k8s.io/v1 is served"},
		{"NetworkPolicy", "network policies are not enforced: use the hosts' firewall"},
		{"Pod", "a standalone pod cannot be in the manifests directory: create it with picket apply or Helm, or convert it to a DaemonSet"},
		{"Deployment StatefulSet ReplicaSet ReplicationController", "picket runs only DaemonSets: convert it to a DaemonSet, and select its hosts " +
			"with a nodeSelector"},
		{"Job", "picket runs a Job only if it has the annotation picket.io/run-on: EveryHost, which runs it once on each matching host. " +
			"If the Job must run only once in the fleet, also select one host with a nodeSelector"},
		{"CronJob", "picket does not run Jobs on a schedule: use a systemd timer on the hosts, or a timer that runs picket each"},
		{"PersistentVolume PersistentVolumeClaim StorageClass CSIDriver CSINode VolumeSnapshotClass", "volumes are not provisioned: mount a directory of the host with hostPath"},
		{"CustomResourceDefinition APIService MutatingWebhookConfiguration ValidatingWebhookConfiguration", "picket's API cannot be extended: a program that " +
			"depends on this object will not work"},
		{"PriorityClass", "there is no preemption: the pods run without this class"},
		{"RuntimeClass", "only apiVersion node.k8s.io/v1 is served"},
		{"DeviceClass ResourceClaim ResourceClaimTemplate", "there is no dynamic resource allocation: mount the device with hostPath"},
		{"PodDisruptionBudget", "to limit disruption during an update, set updateStrategy.rollingUpdate.maxUnavailable in the DaemonSet"},
		{"HorizontalPodAutoscaler VerticalPodAutoscaler", "there is no autoscaling: a DaemonSet runs one pod on each matching host, regardless of load"},
		{"LimitRange ResourceQuota", "namespace limits are not enforced: set resource limits in the pod template"},
		{"Kustomization", "this file is input for kustomize: apply its directory with picket apply -k DIR, or check it with picket kustomize DIR | " +
			"picket check -"},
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
	return "picket does not support this kind"
}
