package agent

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/cluster"
)

const (
	levelEvery  = time.Minute // how often a host checks whether the fleet level can rise
	levelAuthor = "picketd"
)

// knownLevel returns the highest fleet level that this agent knows.
func (c Config) knownLevel() uint {
	if c.otherRelease != nil {
		return *c.otherRelease
	}
	return fleetlevel.Known
}

// applyLevel applies the stored fleet level. An agent that does not know the level decides nothing from then on.
func (l *loop) applyLevel(o cluster.Object) {
	l.level = max(l.level, objects.LevelOf(o))
	was := uint(l.fleet.level.Swap(uint32(l.level)))
	if was < fleetlevel.Guarded && l.fleet.isProtected() {
		l.enableProtection()
	}
	if was < l.level { // Nodes show more from some levels on
		for _, n := range l.nodes {
			l.publishNode(n)
		}
	}
	l.pods.Config.LongIDs.Store(l.level > 0)
	if l.level > 0 && !l.pods.UnstableInStatus {
		l.pods.UnstableInStatus = true
		l.planAll()
	}
	if l.level <= l.knownLevel || l.outdatedReason != "" {
		l.invalidateViews(true)
		return
	}
	l.outdatedReason = fmt.Sprintf("this is picketd %s, which knows formats up to level %d, and the fleet is at level %d", l.node.Report.Info.KubeletVersion, l.knownLevel, l.level)
	l.warn("PicketdOutdated", fmt.Errorf("%s: install picketd %s or later; until then nothing is decided here, and the containers run on", l.outdatedReason, objects.RaisedBy(o)))
	l.changeStatus(func(w *nodes.Status) { w.Outdated = true })
}

// levelHosts returns the hosts of a fleet with their releases.
func levelHosts(l *loop) []fleetlevel.Host {
	hosts := []fleetlevel.Host{{Name: l.node.Name, Release: l.node.Report.Info.KubeletVersion, Level: l.knownLevel}}
	for name, m := range l.members {
		if name != l.node.Name && m.Listed && m.State <= cluster.RosterReaped {
			n := l.nodeEntry(name)
			if news := l.pendingChanges[name]; news != nil && news.reported {
				l.readReport(n) // it is not published yet
			}
			hosts = append(hosts, fleetlevel.Host{Name: name, Release: n.Report.Info.KubeletVersion, Level: n.Report.Level})
		}
	}
	return hosts
}

// levelStatus returns what this host knows about the fleet level.
func (l *loop) levelStatus() fleetlevel.Status {
	s := fleetlevel.Sum(l.level, levelHosts(l))
	if s.Next > s.Level {
		since := l.levelReached.Since
		if l.levelReached.Level != s.Next {
			since = l.now()
		}
		at := metav1.NewTime(since.Add(fleetlevel.Wait))
		s.RaisedAt = &at
	}
	return s
}

// checkLevel raises the fleet level when all hosts have known a higher one for long enough.
func (l *loop) checkLevel() {
	now := l.now()
	l.nextLevelCheck = now.Add(levelEvery)
	switch s := l.levelStatus(); {
	case s.Next <= s.Level:
		l.saveLevelReached(state.LevelReached{})
	case l.levelReached.Level != s.Next, now.Before(l.levelReached.Since): // the clock was put back
		l.saveLevelReached(state.LevelReached{Level: s.Next, Since: now})
	case now.Sub(l.levelReached.Since) >= fleetlevel.Wait && l.checkWritable(anyKey) == nil && l.fleet.isSynced():
		if err := l.upgradeFormatLevel(s.Next, levelAuthor); err != nil {
			l.reportFailure("LevelNotRaised", err)
		}
	}
}

func (l *loop) saveLevelReached(r state.LevelReached) {
	if l.levelReached == r {
		return
	}
	l.levelReached = r
	if err := l.state.SetReached(r); err != nil {
		l.log.Warn("since when the fleet can be raised is not kept", "error", err)
	}
}

// levelWrites returns the writes that bring a fleet to a level.
func levelWrites(l *loop, level uint, author string) ([]cluster.Write, error) {
	writes, err := l.adoptLabels(level, author)
	if err != nil {
		return nil, err
	}
	w, err := objects.NewLevel(level, l.node.Report.Info.KubeletVersion, author)
	return append(writes, w), err
}

func (l *loop) upgradeFormatLevel(level uint, author string) error {
	writes, err := levelWrites(l, level, author)
	if err == nil {
		err = l.commit(writes)
	}
	if err != nil {
		return fmt.Errorf("the fleet is not raised to level %d: %w", level, err)
	}
	l.resignAfter(0)
	l.log.Info("the fleet is raised", "level", level, "by", author)
	l.events.Record(l.node.Reference(), corev1.EventTypeNormal, "FleetLevelRaised",
		fmt.Sprintf("the fleet is at level %d of formats and features, by %s: releases of picketd that do not know it can no longer take part", level, author))
	return nil
}

// FleetLevel returns what this host knows about the fleet level, for the API (api.Levels).
func (b *backend) FleetLevel(ctx context.Context) (s fleetlevel.Status, err error) {
	err = b.loop.do(ctx, func() error { s = b.loop.levelStatus(); return nil })
	return s, err
}

// RaiseFleetLevel raises the fleet level at once to the highest one that all hosts know.
func (b *backend) RaiseFleetLevel(ctx context.Context, author string) (done string, err error) {
	b.loop.waitForSync(ctx)
	err = b.loop.do(ctx, func() error {
		b.loop.refreshMembers()
		s := b.loop.levelStatus()
		switch err := b.loop.checkWritable(anyKey); {
		case err != nil:
			return apierrors.NewForbidden(nodes.Resource, "", err)
		case s.Next > s.Level:
			done = fmt.Sprintf("the fleet is at level %d", s.Next)
			return b.loop.upgradeFormatLevel(s.Next, author)
		case len(s.HeldBackBy) > 0:
			return apierrors.NewConflict(nodes.Resource, s.HeldBackBy[0], fmt.Errorf(
				"%s: the fleet stays at level %d until a newer picketd has started there, or picket delete node takes the host out", describeHeldBack(s), s.Level))
		}
		done = fmt.Sprintf("the fleet is at level %d already, the newest that its hosts know", s.Level)
		return nil
	})
	return done, err
}

// describeHeldBack names the hosts that do not know the newest level.
func describeHeldBack(s fleetlevel.Status) string {
	return fmt.Sprintf("level %d is not known on %s", s.Newest, daemonset.Named(s.HeldBackBy))
}

// levelTask is the next check whether the fleet level can rise.
func (l *loop) levelTask() task { return task{l.nextLevelCheck, l.checkLevel} }
