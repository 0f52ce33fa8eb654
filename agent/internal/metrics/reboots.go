package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/internal/fleetinfo"
)

// rebootFamilies are read from the reboots by host. They have series only for these hosts, because every host reports them.
var rebootFamilies = []family[map[string]fleetinfo.Reboot]{
	rebootFamily("picket_host_rebooting", "A host that a Job is rebooting, until its daemons are available again or it is overdue; always 1.", false),
	rebootFamily("picket_host_reboot_overdue", "A host that has not returned from its reboot in time; always 1. Alert on it.", true),
}

func rebootFamily(name, help string, overdue bool) family[map[string]fleetinfo.Reboot] {
	return family[map[string]fleetinfo.Reboot]{
		name, help + fleetWide, prometheus.GaugeValue,
		[]string{"node"},
		func(reboots map[string]fleetinfo.Reboot, put func(float64, ...string)) {
			for host, r := range reboots {
				if r.Overdue == overdue {
					put(1, host)
				}
			}
		},
	}
}
