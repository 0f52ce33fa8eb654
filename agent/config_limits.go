package agent

import (
	"cmp"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

const (
	minMTU     = 576
	minIPv6MTU = 1280
	maxMTU     = 65535
	// minLogSize keeps a log file larger than the longest record, and rejects a size whose unit was forgotten.
	minLogSize = 64 << 10
	// minUploadRate rejects a rate whose unit was forgotten.
	minUploadRate = 64 << 10
)

// limits checks the sizes, counts and thresholds of the runtime. A zero value selects the default.
func (f *findings) limits(r RuntimeConfig) {
	switch {
	case r.PodMTU == 0:
	case r.CNIConf != "":
		f.add("runtime.podMTU", "it applies only to the built-in bridge: remove it, and set mtu in the file of runtime.cniConf")
	case r.PodMTU < minMTU || r.PodMTU > maxMTU:
		f.add("runtime.podMTU", "%d is not an MTU: write a number from %d to %d, or 0 for the MTU of the uplink", r.PodMTU, minMTU, maxMTU)
	case r.PodMTU < minIPv6MTU && strings.Contains(r.PodCIDR, ":"):
		f.add("runtime.podMTU", "%d is too small for the IPv6 network in runtime.podCIDR: write at least %d", r.PodMTU, minIPv6MTU)
	}
	f.byteSize("runtime.containerLogMaxSize", r.ContainerLogMaxSize, minLogSize)
	f.byteSize("runtime.imageUploadRate", r.ImageUploadRate, minUploadRate)
	if r.ContainerLogMaxFiles != 0 && r.ContainerLogMaxFiles < 2 {
		f.add("runtime.containerLogMaxFiles", "%d is too few: rotation needs at least 2 files", r.ContainerLogMaxFiles)
	}
	defaults := DefaultConfig().Runtime
	high := cmp.Or(r.ImageGCHighThresholdPercent, defaults.ImageGCHighThresholdPercent)
	low := cmp.Or(r.ImageGCLowThresholdPercent, defaults.ImageGCLowThresholdPercent)
	switch {
	case high < 0 || high > 100:
		f.add("runtime.imageGCHighThresholdPercent", "%d is not a percentage: write a number from 1 to 100", high)
	case low < 0 || low >= high:
		f.add("runtime.imageGCLowThresholdPercent", "%d must be positive and below runtime.imageGCHighThresholdPercent, which is %d", low, high)
	}
	if r.ImageMinimumGCAge < 0 {
		f.add("runtime.imageMinimumGCAge", "%s is negative: write a duration such as 2m", r.ImageMinimumGCAge)
	}
}

// byteSize checks a quantity of bytes, which may be empty.
func (f *findings) byteSize(key, value string, least int64) {
	if value != "" && bytesOf(value) < least {
		f.add(key, "%q is not a number of bytes of at least %s: write a quantity such as 50Mi", value, resource.NewQuantity(least, resource.BinarySI))
	}
}

// bytesOf returns the value of a quantity such as 10Mi; 0 if it is empty or invalid.
func bytesOf(quantity string) int64 {
	q, err := resource.ParseQuantity(quantity)
	if err != nil {
		return 0
	}
	return q.Value()
}
