//go:build upgrade

package upgrade

import (
	"fmt"
	"sync"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/test/e2e/daemontest"
)

// A protected fleet of the last release is upgraded host by host. No container restarts and each DaemonSet keeps its verdict. Old and new
// doors agree meanwhile, and the unfinished updates can be finished afterwards.
func TestUpgradeKeepsVerdicts(t *testing.T) {
	last, this := lastRelease(t), thisSource(t)
	t.Parallel()
	f := newProtectedFleet(t, last)
	newDoor, oldDoor, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2]

	var daemons []*followedDaemon
	for _, s := range situations {
		daemons = append(daemons, &followedDaemon{Daemon: daemontest.New(f.Fleet, s.name), situation: s})
	}
	forEachDaemon(t, "prepare", daemons, (*followedDaemon).prepare)

	for _, h := range []*lab.Host{newDoor, plain} {
		f.install(h, this)
		forEachDaemon(t, h.Name+" upgraded", daemons, (*followedDaemon).expectKept)
		forEachDaemon(t, "mixed after "+h.Name, daemons, (*followedDaemon).changeWhileMixed)
		f.checkMixedFleet(t, "tls-after-"+h.Name)
	}

	f.install(oldDoor, this)
	forEachDaemon(t, oldDoor.Name+" upgraded", daemons, (*followedDaemon).expectKept)

	f.Run(newDoor, "", "finish-upgrade")
	f.awaitSameStoredDaemonSets()
	forEachDaemon(t, "finished", daemons, (*followedDaemon).expectKept)

	if this.level > last.level {
		forEachDaemon(t, "afterwards", daemons, (*followedDaemon).continueAfterUpgrade)
	}
}

// lastRelease returns the last release with its programs.
func lastRelease(t *testing.T) build {
	t.Helper()
	all := releases(t)
	return all[len(all)-1].built(t)
}

// newProtectedFleet returns two doors and a plain host, which is the canary.
func newProtectedFleet(t *testing.T, b build) *fleet {
	t.Helper()
	f := newFleetWith(t, b, daemontest.LastIsPlain(3))
	f.raiseToOwnLevel()
	daemontest.Protect(f.Fleet)
	return f
}

// forEachDaemon runs one step for all daemons at the same time, and ends the test if the step fails for any of them.
func forEachDaemon(t *testing.T, name string, daemons []*followedDaemon, step func(*followedDaemon)) {
	t.Helper()
	hasPassed := t.Run(name, func(t *testing.T) {
		var running sync.WaitGroup // t.Parallel would run only one case for each processor
		for _, d := range daemons {
			running.Go(func() { d.Subtest(t, func(*daemontest.Daemon) { step(d) }) })
		}
		running.Wait()
	})
	if !hasPassed {
		t.FailNow()
	}
}

// verdict is what the clients report about an update.
type verdict struct {
	State    string // of `picket why`
	Revision int
	ExitCode int // of `picket rollout status`
}

// followedDaemon is a daemon in a situation, with the verdict and the containers that the upgrade must keep.
type followedDaemon struct {
	*daemontest.Daemon
	situation situation

	verdict    verdict
	containers map[string]daemontest.Observation
}

func (d *followedDaemon) prepare() {
	d.situation.prepare(d.Daemon)
	d.record()
}

func (d *followedDaemon) changeWhileMixed() {
	if d.situation.whileMixed != nil {
		d.situation.whileMixed(d.Daemon)
		d.record()
	}
}

func (d *followedDaemon) continueAfterUpgrade() {
	if d.situation.afterwards != nil {
		d.situation.afterwards(d.Daemon)
	}
}

// record saves the containers, which must be at rest, and the verdict.
func (d *followedDaemon) record() {
	d.containers = d.Observe(d.Hosts...)
	d.ExpectQuiet(d.containers)

	d.Eventually("the doors have the same verdict", func() (err error) {
		d.verdict, err = d.readVerdict(d.Hosts[0])
		if err != nil {
			return err
		}
		return d.compareVerdict(d.Hosts[1])
	})
	d.T.Logf("the verdict is %+v", d.verdict)
}

// expectKept compares the containers, and the verdicts of both doors, with the record. A restarted door first needs the hosts' statuses.
func (d *followedDaemon) expectKept() {
	d.ExpectQuiet(d.containers)
	for _, door := range d.Hosts[:2] {
		d.Eventually("the verdict is kept", func() error { return d.compareVerdict(door) })
	}
	d.ExpectUnchanged(d.containers)
}

func (d *followedDaemon) compareVerdict(door *lab.Host) error {
	now, err := d.readVerdict(door)
	if err == nil && now != d.verdict {
		return fmt.Errorf("%s reports %+v, want %+v\n%s", door.Name, now, d.verdict, d.Picket(door, "", "why", "ds/"+d.Name))
	}
	return err
}

func (d *followedDaemon) readVerdict(door *lab.Host) (verdict, error) {
	status := d.Picket(door, "", "rollout", "status", "ds/"+d.Name, "--timeout=4s")
	rollout, err := d.Why(door)
	return verdict{State: rollout.State, Revision: rollout.Revision, ExitCode: status.Code}, err
}
