package pod

import (
	"fmt"
	"math"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/kubectl/pkg/util/qos"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// These values match the kubelet's.
const (
	oomScoreGuaranteed = -997
	oomScoreBestEffort = 1000
)

const systemNodeCritical = "system-node-critical"

// containerResources returns a container's cgroup values. An unset limit falls back to the pod's spec.resources.
func containerResources(pod *corev1.Pod, c *corev1.Container, allocatable corev1.ResourceList) runtime.Resources {
	r := cgroupValues(podspec.Resources(&pod.Spec, c))
	r.OOMScoreAdj = oomScoreAdj(pod, c, allocatable)
	if IsOfJob(pod) && pod.Spec.HostPID { // it works on the host, perhaps on its packages, so it gets the score of a command in a login shell
		r.OOMScoreAdj = min(r.OOMScoreAdj, 0)
	}
	if dockerlike.AppliesTo(pod, c.Name) {
		return dockerResources(r, c)
	}
	return r
}

// processLimits returns the rlimits of a pod's containers.
func processLimits(pod *corev1.Pod) (rlimits []specs.POSIXRlimit, _ error) {
	ulimits, err := dockerlike.Ulimits(pod.Annotations)
	if err != nil {
		return nil, configError("%s: %w", dockerlike.AnnotationUlimits, err)
	}
	for _, u := range ulimits { // -1 becomes RLIM_INFINITY
		rlimits = append(rlimits, specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(u.Name), Soft: uint64(u.Soft), Hard: uint64(u.Hard)})
	}
	return rlimits, nil
}

func isZero(list corev1.ResourceList, name corev1.ResourceName) bool {
	q := list[name]
	return q.IsZero()
}

// limitedBy maps cgroup controllers to the prefix of the resources that they limit.
var limitedBy = map[string]string{"cpu": "cpu", "memory": "memory", "hugetlb": corev1.ResourceHugePagesPrefix}

// missingLimitEvents returns events about limits that do not apply because the host's cgroups lack the controller.
func missingLimitEvents(pod *corev1.Pod, missing []string) (list []kubeEvent) {
	for _, controller := range missing {
		for _, c := range podspec.Containers(&pod.Spec) {
			for name := range podspec.Limits(&pod.Spec, &c) {
				if strings.HasPrefix(string(name), limitedBy[controller]) {
					list = append(list, kubeEvent{corev1.EventTypeWarning, reasons.LimitLeftOut, fmt.Sprintf(
						"Container %s runs without its %s limit, because the %s cgroup controller is not available on this host", c.Name, name, controller)})
				}
			}
		}
	}
	return list
}

// podResources returns the values of the pod's own cgroup. The requests are those of its containers together, by Kubernetes' formula. A
// limit applies only if every container has that limit. spec.resources overrides both. The overhead of the pod's RuntimeClass is added.
func podResources(pod *corev1.Pod) *runtime.Resources {
	options := resourcehelper.PodResourcesOptions{ExcludeOverhead: pod.Annotations[AnnotationClassRequired] == ""} // not from a class
	requests, limits := resourcehelper.PodRequests(pod, options), resourcehelper.PodLimits(pod, options)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if !isLimited(pod, name) {
			delete(limits, name)
		}
	}
	r := cgroupValues(requests[corev1.ResourceCPU], limits)
	if dockerlike.HasDefaults(pod.Annotations) && isZero(requests, corev1.ResourceCPU) {
		r.CPUShares = dockerCPUShares
	}
	return &r
}

// isLimited reports whether every container of the pod has a limit for the resource.
func isLimited(pod *corev1.Pod, name corev1.ResourceName) bool {
	isUnlimited := func(c corev1.Container) bool { return isZero(podspec.Limits(&pod.Spec, &c), name) }
	return !slices.ContainsFunc(podspec.Containers(&pod.Spec), isUnlimited)
}

// cgroupValues converts a CPU request and limits to cgroup values.
func cgroupValues(cpu resource.Quantity, limits corev1.ResourceList) runtime.Resources {
	r := runtime.Resources{
		CPUShares:   podspec.CPUShares(cpu),
		MemoryLimit: limits.Memory().Value(),
	}
	r.CPUQuota = podspec.CPUQuota(limits)
	if r.CPUQuota > 0 {
		r.CPUPeriod = podspec.CPUPeriod
	}
	for name, q := range limits {
		if size, ok := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix); ok {
			if r.HugepageLimits == nil {
				r.HugepageLimits = map[string]uint64{}
			}
			r.HugepageLimits[hugepageSize(size)] = uint64(q.Value())
		}
	}
	return r
}

// hugepageSize converts Kubernetes' "2Mi" into the kernel's "2MB".
func hugepageSize(size string) string {
	q, err := resource.ParseQuantity(size)
	if err != nil {
		return size
	}
	q.Format = resource.BinarySI
	return strings.TrimSuffix(q.String(), "i") + "B"
}

// oomScoreAdj returns the kubelet's value: the more of the host's memory a container requests, the later the kernel kills it.
func oomScoreAdj(pod *corev1.Pod, c *corev1.Container, allocatable corev1.ResourceList) int {
	if pod.Spec.PriorityClassName == systemNodeCritical {
		return oomScoreGuaranteed
	}
	if dockerlike.AppliesTo(pod, c.Name) {
		return 0
	}
	switch qos.ComputePodQOS(pod) {
	case corev1.PodQOSGuaranteed:
		return oomScoreGuaranteed
	case corev1.PodQOSBestEffort:
		return oomScoreBestEffort
	}
	capacity := allocatable.Memory().Value()
	if capacity <= 0 {
		return oomScoreBestEffort - 1
	}
	request := c.Resources.Requests.Memory().Value()
	if initRole(c) == roleSidecar { // it is not killed before the containers that it serves
		request = max(request, leastRequest(pod))
	}
	request += sharedRequest(pod)
	return int(min(max(oomScoreBestEffort-oomScoreBestEffort*request/capacity, oomScoreBestEffort+oomScoreGuaranteed), oomScoreBestEffort-1))
}

// leastRequest returns the smallest memory request of the pod's main containers.
func leastRequest(pod *corev1.Pod) int64 {
	least := int64(math.MaxInt64)
	for _, c := range pod.Spec.Containers {
		least = min(least, c.Resources.Requests.Memory().Value())
	}
	return least
}

// sharedRequest returns each container's share of the pod-level memory request that exceeds the containers' own requests.
func sharedRequest(pod *corev1.Pod) int64 {
	if !resourcehelper.IsPodLevelRequestsSet(pod) || isZero(pod.Spec.Resources.Requests, corev1.ResourceMemory) {
		return 0
	}
	own := resourcehelper.AggregateContainerRequests(pod, resourcehelper.PodResourcesOptions{})
	rest := pod.Spec.Resources.Requests.Memory().Value() - own.Memory().Value()
	return rest / int64(len(pod.Spec.Containers)+len(pod.Spec.InitContainers))
}
