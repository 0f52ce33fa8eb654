package recovery

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

const (
	// Every host has the names of all objects, so a regular check asks only peersAsked hosts. Its pause doubles up to maxAskPause.
	peersAsked  = 2
	maxAskPause = 10 * time.Minute
	// A survey asks all hosts, askAtOnce at a time, because the content of a Secret may be on only one.
	askAtOnce = 16
	// askTimeout is below the API's timeout for a response. The next survey continues with what this one has not fetched.
	askTimeout = 40 * time.Second
)

// evidence is what shows that data is missing. Pods without a DaemonSet also do; the loop knows them.
type evidence struct {
	// stateLost means that this host had an earlier state file, and that neither a snapshot nor another host has replaced it.
	stateLost bool
	mark      hostfiles.Mark // that shows it
	managed   bool           // the host keeps a mark
	// behind has the entries of the last snapshot that are newer than the store.
	behind []entry
	// stranded has the objects that other hosts keep under a withdrawn certificate, by key.
	stranded map[string]cluster.Object
	// withheld has since when this door has known an object, or its last version, only by name.
	withheld map[string]time.Time

	nextAsk  time.Time // zero until another host has answered
	askPause time.Duration
}

func (m *Manager) findLossAtStart(saved []entry) {
	m.behind = slices.DeleteFunc(saved, func(e entry) bool { return !m.isBehind(e) })
	m.managed = !m.Standalone && pki.IsManaged(m.Fleet.Settings.PKIDir)
	if !m.managed || len(m.behind) > 0 {
		return
	}
	mark := hostfiles.ReadMark(m.Fleet.Settings.PKIDir)
	switch {
	case m.contradicts(mark):
		m.stateLost, m.mark = true, mark
	case !mark.Created.Equal(m.State.Created):
		m.markState(nil)
	}
}

func (m *Manager) contradicts(mark hostfiles.Mark) bool {
	o, _ := m.Store.Get(mark.Key)
	return (!mark.Created.IsZero() && m.State.Created.After(mark.Created)) || o.Version.Generation < mark.Generation
}

// markState records outside dataDir that the state is current, with the last change among entries.
func (m *Manager) markState(entries []entry) {
	if !m.managed {
		return
	}
	var last entry
	for _, e := range entries {
		if !e.Ephemeral && e.Time.After(last.Time) {
			last = e
		}
	}
	mark := hostfiles.Mark{Created: m.State.Created.UTC(), Key: last.Key, Generation: last.Generation}
	_ = m.MarkWrite.Do(func() error { // the agent's health check retries and reports it
		dir := m.Fleet.Settings.PKIDir
		if err := mark.Write(dir); err != nil {
			return fmt.Errorf("cannot record that this host has a state file, so its loss may go unnoticed: %w",
				cmp.Or(health.ExplainImmutable(dir), health.ExplainImmutable(filepath.Join(dir, hostfiles.StateMark)), err))
		}
		return nil
	})
}

func (m *Manager) settleState() {
	if m.stateLost {
		m.stateLost, m.mark = false, hostfiles.Mark{}
		m.markState(nil)
	}
}

// settleBehind drops the entries that are no longer missing.
func (m *Manager) settleBehind(settled func(entry) bool) {
	had := len(m.behind)
	m.behind = slices.DeleteFunc(m.behind, settled)
	if len(m.behind) == 0 && had > 0 {
		m.markState(nil)
	}
}

// isBehind reports whether the store lacks a version that the last snapshot has. A later write of the object settles the matter.
func (m *Manager) isBehind(e entry) bool {
	o, stored := m.Store.Get(e.Key)
	switch {
	case e.Deleted && (!stored || o.Deleted):
		return false
	case !stored:
		return !e.Ephemeral
	case bytes.Equal(o.Version.Hash[:], e.Hash):
		return o.Withheld
	}
	return o.Version.Generation < e.Generation && !o.Time.After(e.Time)
}

func (m *Manager) behindKeys() map[string]bool {
	keys := map[string]bool{}
	for _, e := range m.behind {
		keys[e.Key] = true
	}
	return keys
}

// improves reports whether o has a higher version than known, or its missing content.
func improves(o, known cluster.Object) bool {
	return o.Version.Compare(known.Version) > 0 || (o.Version == known.Version && known.Withheld && !o.Withheld)
}

// review drops the evidence of losses that have been repaired.
func (m *Manager) review() {
	changed := m.changed.Swap(false)
	m.unsaved = m.unsaved || changed
	door := m.Fleet.SelfIsDoor()
	m.settleBehind(func(e entry) bool { return !door || !m.isBehind(e) })
	maps.DeleteFunc(m.stranded, func(key string, o cluster.Object) bool {
		stored, _ := m.Store.Get(key)
		return !door || !improves(o, stored)
	})
	switch before, keys := m.withheld, slices.Collect(maps.Keys(m.Store.Awaited())); {
	case !door:
		m.withheld = nil
	case changed || before == nil || len(before)+len(keys) > 0:
		m.withheld = map[string]time.Time{}
		for _, o := range m.Store.Lacking() {
			if !o.Deleted {
				keys = append(keys, o.Key)
			}
		}
		for _, key := range keys {
			if objects.IsUserKey(key) {
				m.withheld[key] = cmp.Or(before[key], m.Now())
			}
		}
	}
	if m.stateLost && m.hasCaughtUp() {
		m.settleState()
	}
}

// hasCaughtUp reports whether other hosts have replaced a lost state.
func (m *Manager) hasCaughtUp() bool {
	if (m.Fleet.SelfIsDoor() && (m.nextAsk.IsZero() || len(m.listedStranded()) > 0)) || !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		return false
	}
	return !m.contradicts(m.mark) || slices.ContainsFunc(m.peers(), m.hasState)
}

// hasState reports whether another host has the fleet's objects. A plain host that joined after the loss has none.
func (m *Manager) hasState(name string) bool {
	n := m.NodeObject(name)
	if n == nil || n.CreationTimestamp.IsZero() { // its Report has not arrived
		return false
	}
	lost := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == condition.DataMissing.Type })
	return !lost && (m.Fleet.IsDoor(name) || n.CreationTimestamp.Time.Before(m.State.Created))
}

// peers returns the other hosts of the fleet that are alive.
func (m *Manager) peers() (names []string) {
	for _, member := range m.Fleet.Members().Members {
		if member.Alive && m.isPeer(member) {
			names = append(names, member.Node)
		}
	}
	return names
}

func (m *Manager) isPeer(member cluster.Member) bool {
	return member.Listed && member.State <= cluster.RosterReaped && member.Node != m.Node.Name
}

func (m *Manager) somePeers() []string {
	names := m.peers()
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:min(len(names), peersAsked)]
}

// askIfDue runs the regular check. The doors share their objects, so it is enough that the first door does.
func (m *Manager) askIfDue(ctx context.Context) {
	if !m.Fleet.SelfIsDoor() || m.Standalone || m.Now().Before(m.nextAsk) {
		return
	}
	if m.stateLost || m.Fleet.Doors().Rank(m.Node.Name, "") == 0 {
		if peers := m.somePeers(); len(m.ask(ctx, peers)) == len(peers) {
			return
		}
	}
	m.askPause = min(max(2*m.askPause, Interval/2), maxAskPause)
	m.nextAsk = m.Now().Add(m.askPause)
}

// ask collects the stranded objects of hosts, and returns the hosts that did not answer.
func (m *Manager) ask(ctx context.Context, names []string) (failed []string) {
	if !m.Fleet.SelfIsDoor() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	skip := func(o cluster.Object) bool {
		mu.Lock()
		defer mu.Unlock()
		_, ownReport := nodes.OfKey(o.Key) // each host writes its own again
		stored, _ := m.Store.Get(o.Key)
		return ownReport || !improves(o, stored) || !improves(o, m.stranded[o.Key])
	}
	var calls errgroup.Group
	calls.SetLimit(askAtOnce)
	for i, name := range names {
		calls.Go(func() error {
			found, err := m.Fleet.Replication.Stranded(ctx, name, skip)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				m.Log.Debug("cannot ask a host for objects that this door is missing", "host", name, "error", err)
				failed = append(failed, name)
			}
			for _, o := range found {
				if improves(o, m.stranded[o.Key]) {
					m.stranded[o.Key] = o
				}
			}
			return nil
		})
		if i == 0 { // the others then send only what the first host lacks
			_ = calls.Wait()
		}
	}
	_ = calls.Wait() // no call returns an error
	return failed
}

func (m *Manager) unknownDaemonSets(ctx context.Context) ([]string, error) {
	var keys []string
	if err := m.Do(ctx, func() error {
		for _, name := range m.LocalPods.UnknownDaemonSets() {
			keys = append(keys, objects.WorkloadKey(name))
		}
		return nil
	}); err != nil {
		return nil, err
	}
	return keys, nil
}

// survey lists the evidence, each object with its best source. lost has further keys that are known to be missing.
func (m *Manager) survey(lost []string) losses.Survey {
	items, versions := map[string]losses.Item{}, []byte(nil)
	for key, since := range m.withheld {
		if m.Now().Sub(since) >= Interval/2 { // until then the content is probably on its way
			lost = append(lost, key)
		}
	}
	for _, key := range lost {
		o, _ := m.Store.Get(key)
		items[key] = losses.Item{Key: key, Source: losses.Nowhere, Author: o.Author, Door: o.Origin, Time: o.Time}
	}
	for _, key := range m.awaitedCopies() {
		if item, listed := items[key]; listed {
			item.Source = losses.OtherHosts
			items[key] = item
		}
	}
	for _, e := range m.behind {
		item := losses.Item{Key: e.Key, Source: losses.Nowhere, Deleted: e.Deleted, Author: e.Author, Time: e.Time}
		if m.canRestore(e) {
			item.Source = losses.LastSnapshot
		}
		items[e.Key] = item
	}
	stranded := m.listedStranded()
	for _, o := range stranded {
		item := losses.Item{Key: o.Key, Source: losses.OtherHosts, Deleted: o.Deleted, Author: o.Author, Door: o.Origin, Time: o.Time}
		if o.Withheld && !o.Deleted {
			item.Source = cmp.Or(items[o.Key].Source, losses.Nowhere)
		}
		items[o.Key] = item
		versions = fmt.Append(versions, o.Version)
	}
	s := losses.Survey{Host: m.Node.Name, StateLost: m.stateLost && len(stranded) == 0, Items: []losses.Item{}}
	for _, key := range slices.Sorted(maps.Keys(items)) {
		s.Items = append(s.Items, items[key])
		versions = fmt.Appendln(versions, key, items[key].Source)
	}
	s.ID = fmt.Sprintf("%x", sha256.Sum256(versions))
	return s
}

// awaitedCopies returns the objects of which other hosts know a later version with the content that this host has.
func (m *Manager) awaitedCopies() (keys []string) {
	for key, v := range m.Store.Awaited() {
		if o, _ := m.Store.Get(key); o.Version.Hash == v.Hash {
			keys = append(keys, key)
		}
	}
	return keys
}

func (m *Manager) canRestore(e entry) bool {
	return m.last.info != nil || e.Deleted || e.Revocation != nil
}

// listedStranded returns the stranded objects that users would miss, sorted by key.
func (m *Manager) listedStranded() (list []cluster.Object) {
	for _, key := range slices.Sorted(maps.Keys(m.stranded)) {
		stored, exists := m.Store.Get(key)
		if o := m.stranded[key]; (isTracked(key) || objects.IsJobKey(key)) && (!o.Deleted || (exists && !stored.Deleted)) {
			list = append(list, o)
		}
	}
	return list
}
