//go:build upgrade

package upgrade

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// heldAnnotations make the last host the canary.
const heldAnnotations = `picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: Hold, picket.io/restart-on-config: "true",
    picket.io/on-failure: Rollback, picket.io/progress-deadline: "15"`

// badValue in its ConfigMap makes a heldDaemon exit.
const badValue = 13

func heldDaemon(name string, step, value int) string {
	d := daemon{name: name, annotations: heldAnnotations, spec: "hostNetwork: true", step: step, value: value}
	return strings.Replace(d.String(), "trap ", fmt.Sprintf("grep %d /etc/given/value && exit 1; trap ", badValue), 1)
}

// The last release is upgraded while one DaemonSet is idle, one holds a new template, and one holds a new ConfigMap.
func TestUpgradeDuringAHold(t *testing.T) {
	all := releases(t)
	old, this := all[len(all)-1].built(t), thisSource(t)
	t.Parallel()
	f := newFleet(t, old)
	f.raiseToOwnLevel()
	door, names := f.Hosts[0], []string{"idle", "template", "config"}
	f.apply(door, others)
	for _, name := range names {
		f.apply(door, configMap(name, 0)) // 4239f6f holds the first rollout if the ConfigMap comes after a pod
		f.apply(door, heldDaemon(name, 0, 0))
	}
	for _, name := range names {
		f.Run(door, "", "rollout", "status", "daemonset/"+name, "--timeout=60s")
	}
	f.apply(door, heldDaemon("template", 1, 0)+configMap("config", 1))
	f.awaitHolds("template", "config")

	before := f.processes()
	for _, h := range f.Hosts {
		f.install(h, this)
		f.awaitHolds("template", "config")
		f.unchanged(before)
	}
	f.Run(door, "", "finish-upgrade")
	f.sameEverywhere()
	f.apply(door, heldDaemon("idle", 0, 0)+heldDaemon("template", 1, 0)+heldDaemon("config", 0, 1))
	f.Run(door, "", "label", "daemonsets", "--all", "written=again")
	time.Sleep(5 * time.Second) // hosts wait before they act on a new configuration
	f.awaitHolds("template", "config")
	f.unchanged(before)

	maps.DeleteFunc(before, func(container, _ string) bool { return strings.HasPrefix(container, "host-03 ") })
	f.checkBadConfigIsContained(names, before)
}

// awaitHolds waits until all hosts report that the canary runs an update, which awaits its promotion.
func (f *fleet) awaitHolds(names ...string) {
	f.T.Helper()
	for _, h := range f.Hosts {
		for _, name := range names {
			f.Eventually("the update is not held", func() error {
				out, err := f.Try(h, "", "get", "daemonset/"+name, "-o", "jsonpath={.status.updatedNumberScheduled}/{.status.numberAvailable} {.status.conditions}")
				if err == nil && (!strings.HasPrefix(out, "1/3 ") || !strings.Contains(out, "WaveHeld")) {
					err = fmt.Errorf("%s shows %s as %s", h.Name, name, out)
				}
				return err
			})
		}
	}
}

// checkBadConfigIsContained breaks the ConfigMaps of DaemonSets. The spared processes never see that, and the canary recovers.
func (f *fleet) checkBadConfigIsContained(names []string, spared map[string]string) {
	f.T.Helper()
	door := f.Hosts[0]
	for _, name := range names {
		f.apply(door, configMap(name, badValue))
	}
	checkSpared := func() {
		if values := mountedValues(spared); len(values) != 2*len(names) || slices.Contains(values, strconv.Itoa(badValue)) {
			f.T.Fatalf("the running containers of the other hosts have the values %q", values)
		}
	}
	for _, name := range names {
		f.Eventually("the canary does not recover", func() error {
			checkSpared()
			out, err := f.Try(door, "", "get", "daemonset/"+name, "-o", "jsonpath={.status.numberAvailable} {.status.conditions}")
			if err == nil && (!strings.HasPrefix(out, "3 ") || !strings.Contains(out, "RolledBack")) {
				err = fmt.Errorf("%s: %s", name, out)
			}
			return err
		})
	}
	time.Sleep(3 * time.Second) // a wrong rollback would now continue with the next host
	checkSpared()
	f.runOn(spared)
}

// mountedValues returns the values of the ConfigMaps that running processes have mounted.
func mountedValues(processes map[string]string) (values []string) {
	for _, process := range processes {
		if value, err := os.ReadFile("/proc/" + strings.Fields(process)[1] + "/root/etc/given/value"); err == nil {
			values = append(values, string(value))
		}
	}
	return values
}
