package nodes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
)

// threshold is the minimum amount of a resource that must be free: a quantity, or a percentage of the total.
type threshold struct {
	quantity int64
	percent  float64
}

func (t threshold) crossedBy(s hostinfo.Supply) bool {
	return s.Total > 0 && (s.Free < t.quantity || float64(s.Free)*100 < float64(s.Total)*t.percent)
}

// signal is one of the kubelet's eviction signals.
type signal struct {
	name      string
	pressure  Pressure
	byDefault threshold
	supply    func(hostinfo.Supplies) hostinfo.Supply
}

// signals have the kubelet's default thresholds for hard eviction. It has none for process ids: one percent is enough to log in to the
// host and to look for the cause.
var signals = []signal{
	{"memory.available", memoryPressure, threshold{quantity: 100 << 20}, func(s hostinfo.Supplies) hostinfo.Supply { return s.Memory }},
	{"nodefs.available", DiskPressure, threshold{percent: 10}, func(s hostinfo.Supplies) hostinfo.Supply { return s.Nodefs }},
	{"nodefs.inodesFree", DiskPressure, threshold{percent: 5}, func(s hostinfo.Supplies) hostinfo.Supply { return s.NodefsInodes }},
	{"imagefs.available", DiskPressure, threshold{percent: 15}, func(s hostinfo.Supplies) hostinfo.Supply { return s.Imagefs }},
	{"imagefs.inodesFree", DiskPressure, threshold{percent: 5}, func(s hostinfo.Supplies) hostinfo.Supply { return s.ImagefsInodes }},
	{"pid.available", pidPressure, threshold{percent: 1}, func(s hostinfo.Supplies) hostinfo.Supply { return s.PIDs }},
}

// Thresholds are the configured thresholds by signal. A signal that is not listed keeps its default.
type Thresholds map[string]threshold

// ParseThresholds parses thresholds in the form of the kubelet's evictionHard, such as {"nodefs.available": "5%"}.
func ParseThresholds(configured map[string]string) (Thresholds, error) {
	parsed := Thresholds{}
	for name, value := range configured {
		if !slices.ContainsFunc(signals, func(s signal) bool { return s.name == name }) {
			var names []string
			for _, s := range signals {
				names = append(names, s.name)
			}
			return nil, fmt.Errorf("%q is not a signal: use one of %s", name, strings.Join(names, ", "))
		}
		t, ok := parseThreshold(value)
		if !ok {
			return nil, fmt.Errorf("%q is not a threshold: use a quantity such as 500Mi, a percentage such as 10%%, or 0 to disable the signal", value)
		}
		parsed[name] = t
	}
	return parsed, nil
}

func parseThreshold(value string) (threshold, bool) {
	if number, ok := strings.CutSuffix(value, "%"); ok {
		percent, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
		if percent == 100 { // disables the signal in a kubelet too
			return threshold{}, true
		}
		return threshold{percent: percent}, err == nil && percent >= 0 && percent < 100
	}
	q, err := resource.ParseQuantity(value)
	// "500m" is half a byte, not 500 MB.
	return threshold{quantity: q.Value()}, err == nil && q.Sign() >= 0 && !strings.HasSuffix(value, "m")
}

// Check returns which resources are below their thresholds, and the reasons as text.
func (t Thresholds) Check(supplies hostinfo.Supplies) (now [pressureKinds]bool, why string) {
	for _, s := range signals {
		least, configured := t[s.name]
		if !configured {
			least = s.byDefault
		}
		if supply := s.supply(supplies); least.crossedBy(supply) {
			now[s.pressure] = true
			why += fmt.Sprintf("%s is %d of %d; ", s.name, supply.Free, supply.Total)
		}
	}
	return now, why
}
