package checkcmd

import (
	"testing"
)

// What apply leaves out is explained as check does it.
func TestWhyApplyLeavesObjectsOut(t *testing.T) {
	const others = "Objects that require Kubernetes are skipped; all other objects are applied. "
	const old = `apiVersion: "extensions/v1beta1" is not served: use apiVersion: apps/v1 for a DaemonSet (which requires spec.selector)` + "\n"
	const gadget, job = "Gadget: picket does not support this kind", "CronJob: picket does not run Jobs on a schedule: use a systemd timer on the hosts, or a timer that runs picket each"
	for err, want := range map[string]string{
		"connection refused": "",
		`no matches for kind "DaemonSet" in version "extensions/v1beta1"`:                                                           old,
		`no matches for kind "Daemonset" in version "apps/v1"`:                                                                      "kind: \"Daemonset\" is not served: did you mean DaemonSet?\n",
		`no matches for kind "Gadget" in version "example.com/v1"`:                                                                  others + gadget + ".\n",
		`no matches for kind "Gadget" in version "example.com/v1", no matches for kind "DaemonSet" in version "extensions/v1beta1"`: old + others + gadget + ".\n",
		`no matches for kind "Gadget" in version "a.com/v1", no matches for kind "CronJob" in version "batch/v1"`:                   others + job + ". " + gadget + ".\n",
	} {
		if got := ExplainUnservedKinds(err); got != want {
			t.Errorf("%s: %q", err, got)
		}
	}
}
