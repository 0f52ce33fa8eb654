//go:build upgrade

package upgrade

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
)

const restrictedLabel = "node-restriction.kubernetes.io/zone"

// labelsOf configures the restricted label on the second host. Only the first release takes it from there.
func labelsOf(i int) map[string]string {
	labels := map[string]string{"topology.kubernetes.io/zone": fmt.Sprint("zone-", i)}
	if i == 1 {
		labels[restrictedLabel] = "inner"
	}
	return labels
}

// deployRestricted runs a DaemonSet that selects the second host by a restricted label.
func (f *fleet) deployRestricted() {
	f.T.Helper()
	one, two := f.Hosts[0], f.Hosts[1]
	if f.runs[one].has(fleetlevel.Guarded) {
		f.Run(one, "", "label", "node", two.Name, restrictedLabel+"=inner")
	}

	f.apply(one, daemon{name: "inner", spec: "nodeSelector: {" + restrictedLabel + ": inner}"}.String())
	f.awaitShown("inner", "{.status.numberAvailable}", "^1$")
}

// upgradeInOneGo upgrades a release that cannot run beside this source. It pauses before the last host, which the others must name.
func (f *fleet) upgradeInOneGo(this build) {
	f.T.Helper()
	before, stored := f.processes(), f.stored()
	upgraded, last := f.Hosts[:2], f.Hosts[2]
	for _, h := range upgraded {
		f.install(h, this)
	}

	namesLast := func(p report.Problem) bool {
		return p.Reason == reasons.UpgradeIncomplete && slices.Equal(p.Hosts, []string{last.Name})
	}
	for _, h := range upgraded {
		f.Eventually("picket status does not name the last host", func() error {
			out, _ := f.Try(h, "", "status", "-o", "json") // it fails if there is a problem
			var status report.Status
			if json.Unmarshal([]byte(out), &status) != nil || !slices.ContainsFunc(status.Problems, namesLast) {
				return fmt.Errorf("%s reports %s", h.Name, out)
			}
			return nil
		})
		if _, err := f.Try(h, configMap("refused", 0), "apply", "-f", "-"); !strings.Contains(fmt.Sprint(err), "upgrade picketd on "+last.Name) {
			f.T.Errorf("a write through %s: %v", h.Name, err)
		}
	}
	time.Sleep(5 * time.Second) // a host that plans would act now
	f.unchanged(before)

	f.install(last, this)
	for _, h := range f.Hosts {
		f.Until(h.Name+" still applies no changes", func() bool {
			var level fleetlevel.Status
			return get(f.T.Context(), h, route.FleetLevel, &level) == nil && level.Hold == nil
		})
	}
	f.checkNothingIsLost(before, stored)
}
