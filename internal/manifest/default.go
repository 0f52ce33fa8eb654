package manifest

import (
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

// Default sets the defaults that Kubernetes' API server sets, in place, and is idempotent. Defaults that Kubernetes gives to pods but
// not to templates (requests from limits, host ports) are set by DefaultPod: in a template they would not follow when the limit
// changes.
func Default(obj Object) {
	if pod, ok := obj.(*corev1.Pod); ok {
		poddefaults.Set(&pod.Spec)
	} else if k, stored := findKind(obj); stored {
		k.funcs.setDefaults(obj)
	}
}

// DefaultStored is Default for an object that the fleet has stored. A stored Service without an address is headless.
func DefaultStored(obj Object) {
	Default(obj)
	if s, ok := obj.(*corev1.Service); ok && s.Spec.Type != corev1.ServiceTypeExternalName {
		poddefaults.IfZero(&s.Spec.ClusterIP, corev1.ClusterIPNone)
	}
}

func defaultServiceCIDR(c *networkingv1.ServiceCIDR) {
	c.Status.Conditions = []metav1.Condition{{
		Type: networkingv1.ServiceCIDRConditionReady, Status: metav1.ConditionTrue, Reason: reasons.Stored, LastTransitionTime: metav1.Unix(0, 0),
	}}
}

func defaultNamespace(ns *corev1.Namespace) {
	if ns.Name != "" {
		metav1.SetMetaDataLabel(&ns.ObjectMeta, corev1.LabelMetadataName, ns.Name)
	}
}

func defaultSecret(s *corev1.Secret) {
	poddefaults.IfZero(&s.Type, corev1.SecretTypeOpaque)
	if len(s.StringData) == 0 {
		s.StringData = nil
		return
	}
	if s.Data == nil {
		s.Data = map[string][]byte{}
	}
	for key, value := range s.StringData {
		s.Data[key] = []byte(value)
	}
	s.StringData = nil
}

func defaultDaemonSet(ds *appsv1.DaemonSet) {
	u := &ds.Spec.UpdateStrategy
	poddefaults.IfZero(&u.Type, appsv1.RollingUpdateDaemonSetStrategyType)
	if u.Type == appsv1.RollingUpdateDaemonSetStrategyType {
		poddefaults.IfNil(&u.RollingUpdate, appsv1.RollingUpdateDaemonSet{})
		poddefaults.IfNil(&u.RollingUpdate.MaxUnavailable, intstr.FromInt32(1))
		poddefaults.IfNil(&u.RollingUpdate.MaxSurge, intstr.FromInt32(0))
	}
	if r := u.RollingUpdate; r != nil { // with OnDelete it has no effect, and missing fields are 0
		poddefaults.IfNil(&r.MaxUnavailable, intstr.FromInt32(0))
		poddefaults.IfNil(&r.MaxSurge, intstr.FromInt32(0))
	}
	poddefaults.IfNil(&ds.Spec.RevisionHistoryLimit, 10)
	poddefaults.Set(&ds.Spec.Template.Spec)
}

// DefaultTemplate sets the defaults that Default sets in the pod template of a DaemonSet.
func DefaultTemplate(template *corev1.PodTemplateSpec) { poddefaults.Set(&template.Spec) }

// DefaultPod sets the defaults that Kubernetes' API server adds to a pod itself, beyond its template: the generation is 1, requests
// that are missing equal the limits, and with hostNetwork the host ports equal the container's ports.
func DefaultPod(pod *corev1.Pod) {
	pod.Generation = 1
	poddefaults.Set(&pod.Spec)
	poddefaults.IfNil(&pod.Spec.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			r := &containers[i].Resources
			for name, limit := range r.Limits {
				if _, ok := r.Requests[name]; !ok {
					if r.Requests == nil {
						r.Requests = corev1.ResourceList{}
					}
					r.Requests[name] = limit
				}
			}
			for j := range containers[i].Ports {
				if port := &containers[i].Ports[j]; pod.Spec.HostNetwork {
					poddefaults.IfZero(&port.HostPort, port.ContainerPort)
				}
			}
		}
	}
	defaultPodRequests(pod)
}

// defaultPodRequests sets missing requests of a pod that has limits in spec.resources: to the sum of its containers' requests, else
// to the limit.
func defaultPodRequests(pod *corev1.Pod) {
	r := pod.Spec.Resources
	if r == nil || len(r.Limits) == 0 {
		return
	}
	requests := corev1.ResourceList{}
	for name, limit := range r.Limits {
		if resourcehelper.IsSupportedPodLevelResource(name) {
			requests[name] = limit
		}
	}
	for name, sum := range resourcehelper.AggregateContainerRequests(pod, resourcehelper.PodResourcesOptions{}) {
		if resourcehelper.IsSupportedPodLevelResource(name) && !strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
			requests[name] = sum
		}
	}
	maps.Copy(requests, r.Requests)
	r.Requests = requests
}
