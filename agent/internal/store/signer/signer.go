// Package signer re-signs objects before other hosts refuse the certificate that signed them.
package signer

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager owns the schedule of re-signing. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts   *hosts.Manager
	secrets *secrets.Manager

	signedAs        *pki.Identity // the identity that this host's objects were last signed with
	nextOwnResign   time.Time     // when to re-sign the objects signed with an earlier identity; zero is never
	nextOrphanCheck time.Time     // when to check for orphans, which a door re-signs
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager, secrets *secrets.Manager) *Manager {
	return &Manager{Env: env, hosts: hosts, secrets: secrets}
}

// Doors re-sign the objects of a deleted door after a random delay of up to ResignWithin. They also check every ResignEvery plus that
// delay, because an authority may have been removed without a change of members.
const (
	ResignWithin = 30 * time.Second
	ResignEvery  = time.Minute
)

// ResignBefore is how long before a certificate expires doors begin to re-sign its objects.
const ResignBefore = 7 * 24 * time.Hour

// WatchIdentity schedules the re-signing of this host's objects when its certificate has changed, before other hosts refuse the old
// signatures.
func (m *Manager) WatchIdentity(now time.Time) {
	if id := m.Fleet.Identity(); id != m.signedAs {
		m.signedAs, m.nextOwnResign = id, now
	}
}

// resignOwn re-signs what this host has signed with an earlier certificate.
func (m *Manager) resignOwn() {
	m.nextOwnResign = time.Time{}
	var keys []string
	for _, o := range m.Store.All() {
		if o.Origin == m.Node.Name && !bytes.Equal(o.Credential, m.signedAs.Certificate.Leaf.Raw) {
			keys = append(keys, o.Key)
		}
	}
	if !m.resignObjects(keys) {
		m.nextOwnResign = m.Now().Add(core.Tick)
	}
}

// resignObjects re-signs objects with this host's certificate. It returns false if it must be retried soon: a host that has not caught up
// must not write old versions.
func (m *Manager) resignObjects(keys []string) bool {
	stages := m.resignStages(keys)
	keys = slices.DeleteFunc(keys, func(key string) bool {
		_, _, excluded := objects.ParseExclusionKey(key) // a new version would change its content; doors exclude the host again if needed
		_, staged := objects.ParseStageKey(key)          // see resignStages
		o, _ := m.Store.Get(key)
		return excluded || staged || o.Withheld || m.Behind[key] || m.CheckWritable(key) != nil
	})
	if len(keys)+len(stages) == 0 || m.RemovedReason != "" {
		return true
	}
	if !m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync) {
		return false
	}
	if err := m.Commit(stages); err != nil {
		m.ReportFailure(reasons.NotAdopted, fmt.Errorf("cannot re-sign the progress of updates in waves: %w", err))
	}
	if len(keys) == 0 {
		return true
	}
	stored, err := m.Store.ResignAll(keys, objects.SameGeneration)
	if err != nil {
		m.ReportFailure(reasons.NotAdopted, fmt.Errorf("cannot re-sign objects whose signatures are rejected, such as %s: %w", keys[0], err))
	}
	m.Objects.ApplyAll(stored)
	m.Fleet.Send(stored)
	return true
}

// keysToResign returns the keys of the objects whose signature is refused, or whose signer's certificate expires soon. The latter are not
// urgent, so on average only one door includes them in each check.
func (m *Manager) keysToResign() []string {
	by, err := cluster.Certificates(m.Fleet.Identity).Self()
	if err != nil || m.Fleet.RefuseSigner(by) != nil {
		return nil // this host's signature is no better
	}
	keys := m.Store.Orphans()
	if end := m.Now().Add(ResignBefore); by.Expires > end.Unix() && rand.N(1+len(m.hosts.OtherReachableDoors())) == 0 {
		keys = append(keys, m.Store.EndingBefore(end)...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// resignDelay returns how long a door waits before it re-signs objects of other hosts. It is random, and longer in a large fleet, so that
// few doors do the same work.
func (m *Manager) resignDelay() time.Duration {
	return time.Second + rand.N(max(ResignWithin, time.Duration(len(m.hosts.Members))*ResignWithin/100))
}

// ResignSoon schedules a check for orphans after the members of the fleet have changed.
func (m *Manager) ResignSoon() {
	if soon := m.Now().Add(m.resignDelay()); m.nextOrphanCheck.IsZero() || (soon.Before(m.nextOrphanCheck) && len(m.Store.Orphans()) > 0) {
		m.nextOrphanCheck = soon // not all doors at once
	}
}

// ResignAfter schedules the next check for orphans.
func (m *Manager) ResignAfter(d time.Duration) { m.nextOrphanCheck = m.Now().Add(d) }

// ResignOwnTask is the re-signing of this host's own objects.
func (m *Manager) ResignOwnTask() core.Task {
	return core.Task{Due: &m.nextOwnResign, Run: m.resignOwn}
}

// OrphansTask is the next check for objects whose signature is refused.
func (m *Manager) OrphansTask() core.Task {
	return core.Task{Due: &m.nextOrphanCheck, Run: m.resignOrphans}
}

// resignOrphans re-signs objects that other hosts no longer accept: the door that signed them was deleted, or its certificate was
// replaced, has expired or belongs to an authority that the fleet no longer trusts. Only the host itself signs its Report.
func (m *Manager) resignOrphans() {
	m.nextOrphanCheck = m.Now().Add(ResignEvery + m.resignDelay())
	m.hosts.ForgetObsolete()
	if hasKey := m.secrets.EnsureHashKey(); !m.resignObjects(m.keysToResign()) || !hasKey {
		m.nextOrphanCheck = m.Now().Add(core.Tick)
	}
}

// resignStages re-signs stages whose signer is no longer accepted. A stage cannot get a new generation, so its epoch is incremented.
func (m *Manager) resignStages(keys []string) (writes []cluster.Write) {
	for _, key := range keys {
		if name, ok := objects.ParseStageKey(key); ok && m.CheckWritable(key) == nil {
			o, _ := m.Store.Get(key)
			writes = append(writes, objects.Stage(o.Version).Renewed().Write(name))
		}
	}
	return writes
}
