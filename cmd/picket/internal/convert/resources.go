package convert

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/dockerlike"
)

func (c *converter) convertResources() {
	const defaultPeriod, sharesPerCPU = 100_000, 1024
	s := c.service
	deployed := ptr.Deref(s.Deploy, types.DeployConfig{}).Resources
	limits, reserved := ptr.Deref(deployed.Limits, types.Resource{}), ptr.Deref(deployed.Reservations, types.Resource{})
	memory := cmp.Or(limits.MemoryBytes, s.MemLimit)
	cpus := cmp.Or(float64(limits.NanoCPUs), float64(s.CPUS), float64(s.CPUQuota)/float64(cmp.Or(s.CPUPeriod, defaultPeriod)))
	shares := cmp.Or(float64(reserved.NanoCPUs), float64(s.CPUShares)/sharesPerCPU)
	if cpus > 0 && shares > cpus {
		c.refuse("cpu_shares", "%d shares reserve a CPU, and a pod cannot reserve more than its limit; use at most %.0f", sharesPerCPU, cpus*sharesPerCPU)
	}
	if s.MemSwapLimit != 0 && s.MemSwapLimit != memory {
		c.refuse("memswap_limit", "a pod with a memory limit does not swap; remove it, or raise the memory limit")
	}
	c.container.Resources = corev1.ResourceRequirements{
		Limits: resourceList(cpus, memory), Requests: resourceList(shares, cmp.Or(reserved.MemoryBytes, s.MemReservation)),
	}
	if cpus > 0 && shares == 0 { // otherwise the limit would be the request, and so the weight
		c.container.Resources.Requests[corev1.ResourceCPU] = resource.Quantity{}
	}
}

func resourceList(cpus float64, memory types.UnitBytes) corev1.ResourceList {
	list := corev1.ResourceList{}
	if cpus > 0 {
		list[corev1.ResourceCPU] = *resource.NewMilliQuantity(int64(math.Round(cpus*1000)), resource.DecimalSI)
	}
	if memory > 0 {
		list[corev1.ResourceMemory] = *resource.NewQuantity(int64(memory), resource.BinarySI)
	}
	return list
}

func (c *converter) convertUlimits() {
	for _, name := range slices.Sorted(maps.Keys(c.service.Ulimits)) {
		limit := ptr.Deref(c.service.Ulimits[name], types.UlimitsConfig{})
		soft, hard := cmp.Or(limit.Single, limit.Soft), cmp.Or(limit.Single, limit.Hard)
		text := fmt.Sprintf("%s=%d", name, soft)
		if hard != soft {
			text += fmt.Sprintf(":%d", hard)
		}

		if _, err := dockerlike.ParseUlimit(text); err != nil {
			c.refuse("ulimits", "%v", err)
			continue
		}
		dockerlike.Add(c.template.Annotations, dockerlike.AnnotationUlimits, text)
	}
}

func (c *converter) convertPidsLimit() {
	deployed := ptr.Deref(c.service.Deploy, types.DeployConfig{}).Resources
	limit := cmp.Or(ptr.Deref(deployed.Limits, types.Resource{}).Pids, c.service.PidsLimit)
	if limit > 0 { // 0 and -1 mean no limit
		c.template.Annotations[dockerlike.AnnotationPidsLimit] = strconv.FormatInt(limit, 10)
	}
}
