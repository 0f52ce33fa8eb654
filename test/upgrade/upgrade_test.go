//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/polltest"
	"github.com/picketd/picket/scripts/lab"
)

// A fleet of every release is upgraded to this source, and that of the last one to what may be the next release. It keeps its data and its
// behavior, and no container restarts. A fleet of the last release also works while it is mixed. The gate has the last release, and the
// first one, which has the most to migrate.
func TestUpgrade(t *testing.T) {
	all := releases(t)
	if longtest.Gate() {
		all = []build{all[0], all[len(all)-1]}
	}
	this := thisSource(t)
	t.Parallel()

	for i, old := range all {
		t.Run(old.name, func(t *testing.T) {
			old := old.built(t)
			t.Parallel()
			f := newFleet(t, old)
			f.raiseToOwnLevel()
			f.checkUpgrade(old, this)

			if i == len(all)-1 && !longtest.Gate() {
				next := nextRelease(t, this)
				f.later = &next
				f.upgrade(this, next)
				f.raise(this, next)
			}
		})
	}
}

// The last release runs at the lowest level until its own upgrade is finished.
func TestUpgradeAtTheLowestLevel(t *testing.T) {
	all, this := releases(t), thisSource(t)
	last := all[len(all)-1].built(t)
	founder := all[slices.IndexFunc(all, func(b build) bool { return b.level == fleetlevel.Lowest })].built(t)
	t.Parallel()

	f := newFleet(t, founder)
	f.raiseToOwnLevel()
	for _, h := range f.Hosts {
		f.install(h, last)
	}
	f.checkUpgrade(last, this)
}

// checkUpgrade furnishes a fleet that runs old, and upgrades it.
func (f *fleet) checkUpgrade(old, this build) {
	f.T.Helper()
	f.furnish()
	f.deployRestricted()
	f.deployClient(this)
	recorded := f.recordBehavior(old)
	if old.level == levelOfWaves {
		f.storeIgnoredOverrides()
	}

	f.Must(f.Registry.Refuse())
	if old.runsBesideThisSource() {
		f.upgradeHosts(this, f.Hosts[0])
		f.checkBehavior(recorded)
		f.Must(f.Registry.Reopen())
		f.upgrade(old, this)
		f.Must(f.Registry.Refuse())
	} else {
		f.upgradeInOneGo(this)
	}
	f.hold(old, 2)
	f.checkBehavior(recorded)
	f.Must(f.Registry.Reopen())

	f.remove(f.Hosts[0], recorded.daemonSets...)
	f.checkClient()
	f.raise(old, this)
}

// raiseToOwnLevel raises a new fleet to the level of its release.
func (f *fleet) raiseToOwnLevel() {
	f.T.Helper()
	if one := f.Hosts[0]; f.runs[one].level > 0 {
		f.Eventually("the fleet cannot be raised", func() error { _, err := f.Try(one, "", "raise"); return err })
	}
}

// upgradeHosts installs a build on hosts, which changes no object and no container. It returns the processes of the containers.
func (f *fleet) upgradeHosts(to build, hosts ...*lab.Host) map[string]string {
	f.T.Helper()
	before, stored := f.processes(), f.stored()
	for _, h := range hosts {
		f.logf("%s gets %s", h.Name, to.name)
		f.install(h, to)
	}

	f.checkNothingIsLost(before, stored)
	return before
}

// checkNothingIsLost compares the fleet with its processes and objects before an installation.
func (f *fleet) checkNothingIsLost(processes map[string]string, stored map[string]any) {
	f.T.Helper()
	f.apply(f.Hosts[0], added) // which always gets the newer release first
	f.sameEverywhere()
	f.unchanged(processes)

	now := f.stored()
	maps.DeleteFunc(now, func(name string, _ any) bool {
		return stored[name] == nil && !strings.HasPrefix(name, "ControllerRevision")
	})
	if found := differences("", stored, now); len(found) > 0 {
		f.T.Fatalf("objects have changed:\n%s", strings.Join(found, "\n"))
	}
}

// upgrade upgrades the hosts one by one, and one of them goes back and forth. At every step, all works.
func (f *fleet) upgrade(from, to build) {
	f.T.Helper()
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	for i, step := range []struct {
		host *lab.Host
		to   build
		// doors are written through: one of each build while there are both. The other host goes down meanwhile.
		doors [2]*lab.Host
	}{
		{one, to, [2]*lab.Host{two, one}},
		{two, to, [2]*lab.Host{three, two}},
		{two, from, [2]*lab.Host{two, one}},
		{two, to, [2]*lab.Host{three, one}},
		{three, to, [2]*lab.Host{one, three}},
	} {
		before := f.upgradeHosts(step.to, step.host)
		f.allIsWell()
		f.changesInPlace(step.doors)
		f.hostDown(step.doors)
		f.unchanged(before)
		if f.later != nil {
			f.keepsLater(one, step.doors)
		}
		f.updates(step.doors[i%2], step.doors[1-i%2]) // written through either build in turn
		f.runsJob(step.doors[i%2], step.doors[1-i%2])
		f.reachEachOther()
		f.checkEndpoints()
		if step.host == two {
			f.checkClient()
		}
	}
}

// allIsWell asks every host how the fleet is.
func (f *fleet) allIsWell() {
	f.T.Helper()
	for _, h := range f.Hosts {
		f.Eventually("a host finds something wrong", func() error {
			out, err := f.Try(h, "", "status")
			if err != nil || !strings.Contains(out, "Nothing is wrong.") {
				return errors.Join(err, fmt.Errorf("%s: %s", h.Name, out))
			}
			return nil
		})
	}
}

// raise lets the fleet use the formats of its new release. A host that gets the old one after that says what to install, and leaves its
// containers alone.
func (f *fleet) raise(old, now build) {
	f.T.Helper()
	f.logf("the fleet is raised to %s", now.name)
	one, three := f.Hosts[0], f.Hosts[2]
	before := f.processes()
	f.Run(one, "", "raise")
	f.sameEverywhere()
	f.unchanged(before)
	f.changesInPlace([2]*lab.Host{one, three})
	f.updates(one, three)
	if old.level == now.level {
		return // without a new format, the old release is not outdated
	}
	if old.level == 0 {
		return // the first release removes containers with long IDs
	}

	before = f.processes()
	logged := len(three.Log())
	f.Must(three.Install(old.dir))
	f.Must(three.Restart(f.T.Context()))
	f.Eventually("an outdated agent does not say what to install", func() error {
		text := three.Log()[logged:]
		said := regexp.MustCompile(`.*PicketdOutdated.*install.*`).FindString(text)
		if said == "" {
			return errors.New(text)
		}
		f.logf("%s says: %s", old.name, said)
		return nil
	})
	f.Run(one, "", "label", "--overwrite", "daemonset/steady", "missed=yes")
	f.runOn(before)
	f.install(three, now)
	f.sameEverywhere()
	f.runOn(before)
	f.updates(three, one)
}

// unchanged compares the containers' processes with those of before.
func (f *fleet) unchanged(before map[string]string) {
	f.T.Helper()
	if now := f.processes(); !maps.Equal(before, now) {
		f.T.Fatalf("containers were restarted:\n%s", strings.Join(differences("", generic(before), generic(now)), "\n"))
	}
}

// runOn compares only the processes that there were before.
func (f *fleet) runOn(before map[string]string) {
	f.T.Helper()
	now := f.processes()
	maps.DeleteFunc(now, func(container, _ string) bool { _, ran := before[container]; return !ran })
	if !maps.Equal(before, now) {
		f.T.Fatalf("containers were restarted:\n%s", strings.Join(differences("", generic(before), generic(now)), "\n"))
	}
}

func generic(m map[string]string) map[string]any {
	out := map[string]any{}
	for k, v := range m {
		out[k] = v
	}
	return out
}

// next numbers a change.
func (f *fleet) next() int {
	f.count++
	return f.count
}

// changesInPlace writes through every door what changes objects and restarts nothing.
func (f *fleet) changesInPlace(doors [2]*lab.Host) {
	f.T.Helper()
	for _, door := range doors {
		n := f.next()
		step := "step=" + strconv.Itoa(n)
		f.web.annotations, f.web.value = fmt.Sprintf(`step: "%d"`, n), n
		f.apply(door, f.web.String())
		f.Run(door, "", "label", "--overwrite", "daemonset/steady", step)
		f.Run(door, "", "label", "--overwrite", "node/"+door.Name, step)
		f.file.annotations, f.file.value = fmt.Sprintf(`step: "%d"`, n), n
		f.writeFrom(door)
		f.write(door, "own.yaml", configMap("own-"+door.Name, n))
		f.settled()
	}
}

// keepsLater writes through a host of the next release what only that one knows, and changes it through both doors: hosts that do not know
// it keep it.
func (f *fleet) keepsLater(writer *lab.Host, doors [2]*lab.Host) {
	f.T.Helper()
	before := f.processesOf("steady")
	f.apply(writer, later)
	for _, door := range doors {
		n := strconv.Itoa(f.next())
		f.Run(door, "", "label", "--overwrite", "daemonset/later", "step="+n)
		f.Run(door, "", "set", "env", "daemonset/later", "STEP="+n)
		for _, h := range f.Hosts {
			if f.runs[h] != *f.later {
				continue
			}
			f.Eventually("a host has lost what the next release added", func() error {
				out, err := f.Try(h, "", "get", "daemonset/later", "-o", "jsonpath={.spec.template.spec.subdomain} {.metadata.labels.step}")
				if err == nil && out != "no "+n {
					err = fmt.Errorf("%s shows %q, want \"no %s\", after a change through %s (%s)", h.Name, out, n, door.Name, f.runs[door].name)
				}
				return err
			})
			f.Eventually("a host has lost an object", func() error { _, err := f.Try(h, "", "get", "resourcequota/later"); return err })
		}
		f.Run(writer, "", "rollout", "status", "daemonset/later", "--timeout=60s")
	}
	f.unchangedOf("steady", before)
}

// writeFrom gives all hosts the file that they share, one of them first.
func (f *fleet) writeFrom(first *lab.Host) {
	f.T.Helper()
	f.write(first, "file.yaml", f.file.String())
	if f.later == nil || f.runs[first] == *f.later { // else it may refuse what would delete the next release's field
		f.Eventually("the file is not applied", func() error { return f.has(first, "file", f.file.value) })
	}
	for _, h := range f.Hosts {
		f.write(h, "file.yaml", f.file.String())
	}
}

// has says what a host shows of a ConfigMap whose value is not n.
func (f *fleet) has(h *lab.Host, name string, n int) error {
	var shown corev1.ConfigMap
	err := get(f.T.Context(), h, "/api/v1/namespaces/default/configmaps/"+name, &shown)
	if value := shown.Data["value"]; err == nil && value != strconv.Itoa(n) {
		err = fmt.Errorf("the value in ConfigMap %s on %s is %q, want %d", name, h.Name, value, n)
	}
	return err
}

// settled waits until the last changes are the same everywhere.
func (f *fleet) settled() {
	f.T.Helper()
	for _, h := range f.Hosts {
		f.Eventually("a change does not arrive", func() error { return f.has(h, "web", f.web.value) })
		f.Eventually("a change does not arrive", func() error { return f.has(h, "file", f.file.value) })
	}
	f.sameEverywhere()
}

// hostDown kills the agent that is no door; it finds what was written meanwhile when it is back.
func (f *fleet) hostDown(doors [2]*lab.Host) {
	f.T.Helper()
	for _, h := range f.Hosts {
		if h == doors[0] || h == doors[1] {
			continue
		}
		f.Must(h.Kill())
		f.Run(doors[0], "", "wait", "node/"+h.Name, "--for=condition=Ready=Unknown", "--timeout=60s")
		f.web.value = f.next()
		f.apply(doors[0], configMap("web", f.web.value))
		f.Run(doors[1], "", "label", "--overwrite", "node/"+h.Name, "missed="+strconv.Itoa(f.web.value))
		f.Must(h.Start(f.T.Context()))
		f.Must(f.Meet(f.T.Context()))
	}
	f.settled()
}

// updates rolls out a template, a file and a ConfigMap at the same time, through two doors.
func (f *fleet) updates(a, b *lab.Host) {
	f.T.Helper()
	steady := f.processesOf("steady")
	f.web.step, f.file.step, f.config.value = f.next(), f.next(), f.next()
	f.apply(a, f.web.String())
	f.apply(b, configMap("config", f.config.value))
	f.writeFrom(a)
	for _, d := range []daemon{f.web, f.file, f.config} {
		f.Run(b, "", "rollout", "status", "daemonset/"+d.name, "--timeout=60s")
		f.Eventually("an update does not finish", func() error { return f.printed(a, d) })
	}
	f.sameEverywhere()
	f.unchangedOf("steady", steady)
}

// unchangedOf compares the processes of a DaemonSet that nobody has changed.
func (f *fleet) unchangedOf(name string, before map[string]string) {
	f.T.Helper()
	if now := f.processesOf(name); !maps.Equal(before, now) {
		f.T.Fatalf("an update restarted others:\n%s", strings.Join(differences("", generic(before), generic(now)), "\n"))
	}
}

// processesOf are those of one DaemonSet's containers.
func (f *fleet) processesOf(name string) map[string]string {
	f.T.Helper()
	all := f.processes()
	maps.DeleteFunc(all, func(_, process string) bool { return !strings.Contains(process, " of "+name+"-") })
	if len(all) == 0 {
		f.T.Fatalf("no container of %s is found", name)
	}
	return all
}

// printed asks for the logs of all pods of a DaemonSet, which say what they were started with.
func (f *fleet) printed(door *lab.Host, d daemon) error {
	out, err := f.Try(door, "", "logs", "-l", "app="+d.name, "--tail=1")
	if err != nil {
		return err
	}
	for _, h := range f.Hosts {
		if line := fmt.Sprintf("%s on %s: %d %d\n", d.name, h.Name, d.step, d.value); !strings.Contains(out, line) {
			return fmt.Errorf("the pods of %s print %q, not %q", d.name, out, line)
		}
	}
	return nil
}

// reachEachOther runs a command in a pod of every host through every host, and reads its log.
func (f *fleet) reachEachOther() {
	f.T.Helper()
	pods := strings.Fields(f.Run(f.Hosts[0], "", "get", "pods", "-l", "app=web", "-o", "name"))
	if len(pods) != len(f.Hosts) {
		f.T.Fatalf("the pods of web are %s", pods)
	}
	f.Must(f.together(func(h *lab.Host) error {
		for _, pod := range pods {
			err := polltest.Poll(f.Timeout, func() error { // a mounted ConfigMap changes in place
				out, err := f.Try(h, "", "exec", pod, "--", "cat", "/etc/given/value")
				if err == nil && out != strconv.Itoa(f.web.value) {
					err = fmt.Errorf("%s has %q mounted, want %d", pod, out, f.web.value)
				}
				return err
			})
			if err != nil {
				return err
			}
			if out, err := f.Try(h, "", "logs", pod, "--tail=1"); err != nil || !strings.HasPrefix(out, "web on host-") {
				return fmt.Errorf("the log of %s through %s is %q: %w", pod, h.Name, out, err)
			}
		}
		return nil
	}))
}
