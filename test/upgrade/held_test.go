//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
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

// soakingDaemon has a soak time that outlasts the test.
func soakingDaemon(step int) string {
	return strings.Replace(heldDaemon("soaking", step, 0), "wave-soak: Hold", "wave-soak: 1h", 1)
}

// A fleet is upgraded while one DaemonSet is idle, one holds a new template, one holds a new ConfigMap, one is in its soak time, and one has
// been rolled back.
func TestUpgradeDuringAHold(t *testing.T) {
	all, this := releases(t), thisSource(t)
	t.Parallel()
	for _, old := range all {
		if old.has(levelOfSnapshots - 1) {
			t.Run(old.name, func(t *testing.T) {
				old := old.built(t)
				t.Parallel()
				upgradeDuringAHold(t, old, this)
			})
		}
	}
}

func upgradeDuringAHold(t *testing.T, old, this build) {
	t.Helper()
	f := newFleet(t, old)
	f.raiseToOwnLevel()
	door, names := f.Hosts[0], []string{"idle", "template", "config"}
	f.apply(door, others)
	if old.isLastWithoutSnapshots() {
		f.deployTwoRevisions()
	}
	all := append([]string{"soaking", "restored"}, names...)
	for _, name := range all {
		f.apply(door, configMap(name, 0)) // 4239f6f holds the first rollout if the ConfigMap comes after a pod
		f.apply(door, heldDaemon(name, 0, 0))
	}
	for _, name := range all {
		f.Run(door, "", "rollout", "status", "daemonset/"+name, "--timeout=60s")
	}
	if old.has(levelOfProtection) {
		f.Run(door, "", "annotate", "daemonset/soaking", "daemonset/restored", "picket.io/protect=true")
	}
	f.apply(door, heldDaemon("template", 1, 0)+configMap("config", 1)+soakingDaemon(1))
	f.apply(door, strings.Replace(heldDaemon("restored", 1, 0), "trap ", "exit 1; trap ", 1))
	f.awaitHolds("template", "config")
	f.awaitShown("restored", `{.metadata.annotations.picket\.io/rolled-back}`, `>`)
	f.awaitShown("restored", "{.status.numberAvailable} {.status.conditions}", `^3 .*3 of 3 pods are available.*(RolledBack|RolloutComplete)`)
	soakEnd := f.awaitShown("soaking", "{.status.conditions}", `ends at \S+ `)

	before := f.processes()
	for _, h := range f.Hosts {
		f.install(h, this)
		if old.runsBesideThisSource() {
			f.awaitHolds("template", "config")
		}
		f.unchanged(before)
	}
	f.awaitHolds("template", "config")
	f.Run(door, "", "finish-upgrade")
	f.sameEverywhere()
	f.apply(door, heldDaemon("idle", 0, 0)+heldDaemon("template", 1, 0)+heldDaemon("config", 0, 1))
	f.Run(door, "", "label", "daemonsets", "--all", "written=again")
	time.Sleep(5 * time.Second) // hosts wait before they act on a new configuration
	f.awaitHolds("template", "config")
	f.unchanged(before)
	f.checkSoakContinues(soakEnd)

	maps.DeleteFunc(before, func(container, process string) bool {
		isChanged := slices.ContainsFunc(names, func(name string) bool { return strings.Contains(process, " of "+name+"-") })
		return strings.HasPrefix(container, "host-03 ") || !isChanged
	})
	f.checkBadConfigIsContained(names, before)
	if old.isLastWithoutSnapshots() {
		f.remove(door, all...)
		f.checkUndoLacksContents()
	}
}

// awaitShown waits until fields of a DaemonSet match a pattern on the first host, and returns the match.
func (f *fleet) awaitShown(name, fields, pattern string) (match string) {
	f.T.Helper()
	f.Eventually(name+" does not match "+pattern, func() error {
		out, err := f.Try(f.Hosts[0], "", "get", "daemonset/"+name, "-o", "jsonpath="+fields)
		if match = regexp.MustCompile(pattern).FindString(out); err == nil && match == "" {
			err = errors.New(out)
		}
		return err
	})
	return match
}

// checkSoakContinues checks that the upgrade has neither ended the soak time nor begun it again. A restarted agent knows only the second in
// which its pod became ready, and the time in which it reaches no other host does not count.
func (f *fleet) checkSoakContinues(before string) {
	f.T.Helper()
	parse := func(text string) time.Time {
		end, err := time.Parse(time.RFC3339, strings.Fields(text)[2])
		f.Must(err)
		return end
	}
	now := f.awaitShown("soaking", "{.status.conditions}", `ends at \S+ `)
	if moved := parse(now).Sub(parse(before)).Abs(); moved > 15*time.Second {
		f.T.Errorf("before the upgrade the wave %s, and now it %s", before, now)
	}
	if why := f.Run(f.Hosts[2], "", "why", "daemonset/soaking", "-o", "json"); strings.Contains(why, `"disruptions"`) {
		f.T.Errorf("the upgrade counts as a disruption of the canary: %s", why)
	}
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
