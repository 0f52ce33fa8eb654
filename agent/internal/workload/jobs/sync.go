package jobs

import (
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
)

// syncState decides whether this host knows enough to start a Job: the Job may have been finished or deleted elsewhere, or this host may have
// run it before it lost its state file.
type syncState struct {
	m     *Manager
	first *state.FirstSync // nil until this state file has been compared with another host's objects

	level        syncLevel
	levelSince   time.Time
	isolated     time.Time // see job.Self; it is updated only while a Job needs it
	waitingSince time.Time // since when update has polled; zero if it does not
}

// syncLevel is which Jobs this host may start.
type syncLevel int

const (
	noJobs syncLevel = iota
	// ownJobs applies to a door that has reached no other host since its agent started: only the Jobs that it has created since.
	ownJobs
	allJobs
)

// minSyncPoll is the shortest pause between two checks of the sync, which has no event. The pause grows with the time of waiting.
const minSyncPoll = 20 * time.Millisecond

// update checks the sync, and plans the Jobs if it has changed. active is whether any Job needs it. It returns how long the loop may sleep.
func (s *syncState) update(active bool, now time.Time) (sleep time.Duration) {
	m := s.m
	if err := m.State.CorrectCreation(m.FleetNow()); err != nil {
		m.Log.Warn("cannot save that the clock was set back", "error", err)
	}
	if s.first == nil && len(m.hosts.Roster) > 1 && s.hasCompared() {
		s.recordFirstSync()
	}
	level, isolated := noJobs, !s.isolated.IsZero()
	if active {
		level, isolated = s.currentLevel()
		m.Objects.Refresh() // what the comparison has brought
		m.secrets.SyncSecrets()
	}
	if changed := s.setIsolated(isolated, now); changed || level != s.level {
		s.level, s.levelSince = level, now
		for _, r := range m.runs {
			if active && r.Job != nil && r.Job.Finish == nil {
				r.MarkDirty()
			}
		}
	}
	if (!active || level == allJobs) && (s.first != nil || len(m.hosts.Roster) < 2) {
		s.waitingSince = time.Time{}
		return core.Tick
	}
	if s.waitingSince.IsZero() {
		s.waitingSince = now
	}
	return max(now.Sub(s.waitingSince)/10, minSyncPoll)
}

// setIsolated records whether this door is isolated, and reports whether that has changed.
func (s *syncState) setIsolated(isolated bool, now time.Time) (changed bool) {
	changed = isolated == s.isolated.IsZero()
	if !isolated {
		s.isolated = time.Time{}
	} else if changed {
		s.isolated = now
	}
	return changed
}

// hasCompared reports whether this agent has compared its objects with another host, if there is one.
func (s *syncState) hasCompared() bool {
	return s.m.Fleet.CatchUp != nil && s.m.Fleet.CatchUp.Has(cluster.InitialSync)
}

func (s *syncState) recordFirstSync() {
	m := s.m
	m.Objects.Refresh()
	s.first = &state.FirstSync{}
	for _, r := range m.runs {
		if r.Job != nil && !r.createdHere {
			s.first.Jobs = append(s.first.Jobs, r.Job.Object.UID)
		}
	}
	if err := m.State.SetFirstSync(s.first); err != nil { // the next agent then counts its own first comparison, which is safe
		m.Log.Warn("cannot save that this host has synced with its peers", "error", err)
	}
}

// currentLevel returns which Jobs this host may start, and whether it is a door that reaches none of the other hosts.
func (s *syncState) currentLevel() (level syncLevel, isolated bool) {
	m := s.m
	others, reachable := false, false
	for name, e := range m.hosts.Roster {
		if member, listed := m.hosts.Members[name]; name != m.Node.Name && (!e.Out || !listed || m.hosts.InFleet(name)) {
			others, reachable = true, reachable || member.Alive
		}
	}
	switch {
	case !m.Fleet.SelfIsDoor() && len(m.hosts.OtherReachableDoors()) == 0:
		return noJobs, false
	case !others && len(m.Fleet.Roster.All()) <= len(m.hosts.Roster): // the loop may not have read of new hosts yet
		return allJobs, false
	case s.first == nil || !s.hasCompared():
		if !reachable {
			return ownJobs, others
		}
	case !reachable, m.Fleet.CatchUp.Has(cluster.UpToDate):
		return allJobs, others && !reachable
	}
	return noJobs, false
}

// since returns job.Self.Synced for a Job.
func (s *syncState) since(r *run) time.Time {
	if s.level == allJobs || (s.level == ownJobs && r.createdHere) {
		return s.levelSince
	}
	if r.Job.Finish != nil && r.Job.Object.Spec.TTLSecondsAfterFinished != nil && s.m.Fleet.SelfIsDoor() {
		r.WakeUpBy(s.m.Now().Add(core.Tick)) // update plans only unfinished Jobs
	}
	return time.Time{}
}

// mayHaveForgotten returns job.Self.NewState for a Job.
func (s *syncState) mayHaveForgotten(r *run) bool {
	j := r.Job.Object
	return !r.createdHere && (r.mayBeForgotten || slices.Contains(r.record.Displaced, j.UID) || s.m.State.IsNewerThan(j.CreationTimestamp.Time) ||
		(s.first != nil && slices.Contains(s.first.Jobs, j.UID)))
}
