// Package changelog records the changes of DaemonSets for picket history, in the transactions that make them.
package changelog

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/spec/restored"
)

// Manager writes, lists and cleans the records. Its methods run in the agent's loop, except List.
type Manager struct {
	*core.Env
	Specs *specs.Manager
	// StatusesOf returns the statuses of all hosts for a DaemonSet.
	StatusesOf func(*specs.Entry) []daemonset.Status

	unclean   map[string]bool // the keys of records with the output of containers
	nextClean time.Time       // zero is never

	claims map[string]history.Claim // by the path of a file; see WithClaim
}

// WithClaim calls write, and adds a claim to the records of the changes that a file makes meanwhile.
func (m *Manager) WithClaim(path string, claim history.Claim, write func() error) error {
	m.claims = map[string]history.Claim{path: claim}
	defer func() { m.claims = nil }()
	return write()
}

// AddRecords returns a transaction with the records of its changes.
func (m *Manager) AddRecords(writes []cluster.Write) []cluster.Write {
	all, serial := slices.Clip(writes), m.Fleet.LastChange.Load()
	for _, w := range writes {
		for _, r := range m.recordsOf(w, writes) {
			serial++
			record, err := objects.WriteChange(serial, r)
			if err != nil {
				m.Log.Error("cannot add a change to the history", "object", w.Key, "error", err)
				continue
			}
			all = append(all, record)
		}
	}
	return all
}

// recordsOf returns the records of one write of a transaction.
func (m *Manager) recordsOf(w cluster.Write, all []cluster.Write) []history.Record {
	if name, isStage := objects.ParseStageKey(w.Key); isStage {
		return m.recordsOfStage(name, w)
	}
	ref, _ := objects.RefOf(w.Key) // other keys have no kind
	if objects.ConfigKinds[ref.Kind] {
		return m.recordsOfConfig(ref, w, all)
	}
	if ref.Kind != manifest.KindDaemonSet {
		return nil
	}
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	existing, author := m.Specs.Entries[name], w.Author
	if isDaemonSet(existing) {
		// A DaemonSet that follows its ConfigMap or the defaults keeps its author. The first write is what the user has asked for.
		author = all[0].Author
	}
	r := m.newRecord(name, w, author)
	if err := m.describeWrite(&r, existing, w); err != nil {
		m.Log.Error("cannot add a change to the history", "object", w.Key, "error", err)
	}
	if len(r.Changed) == 0 {
		return nil
	}
	return []history.Record{r}
}

// recordsOfConfig returns a record for each DaemonSet that uses a changed ConfigMap or Secret, but gets no revision for it.
func (m *Manager) recordsOfConfig(ref manifest.Ref, w cluster.Write, all []cluster.Write) (records []history.Record) {
	stored, _ := m.Store.Get(w.Key)
	if stored.Version.Hash == w.Hash {
		return nil
	}
	verb := "written"
	if w.Deleted {
		verb = "deleted"
	}
	for name, d := range m.Specs.Entries {
		if !isDaemonSet(d) || name.Namespace != ref.Namespace {
			continue
		}
		key := objects.WorkloadKey(name)
		hasRevision := daemonset.RestartsOnConfig(d.Object) && slices.ContainsFunc(all, func(o cluster.Write) bool { return o.Key == key })
		if !hasRevision && slices.Contains(d.ConfigRefs(), ref) {
			r := m.newRecord(name, w, w.Author)
			r.Changed = []string{fmt.Sprintf("%s/%s: %s", strings.ToLower(ref.Kind), ref.Name, verb)}
			records = append(records, r)
		}
	}
	slices.SortFunc(records, func(a, b history.Record) int { return strings.Compare(a.DaemonSet, b.DaemonSet) })
	return records
}

func isDaemonSet(d *specs.Entry) bool { return d != nil && d.Job == nil && len(d.Revisions) > 0 }

func (m *Manager) newRecord(name types.NamespacedName, w cluster.Write, author string) history.Record {
	stored, _ := m.Store.Get(w.Key)
	id := sha256.Sum256(fmt.Append(nil, name, w.Key, stored.Version.Generation, w.Hash))
	r := history.Record{ID: fmt.Sprintf("%x", id[:8])}
	r.Time, r.Door, r.Outcome = m.FleetNow().UTC().Truncate(time.Second), m.Node.Name, history.Applied
	r.Namespace, r.DaemonSet = name.Namespace, name.Name
	if file, ok := strings.CutPrefix(author, objects.FileAuthor); ok {
		r.File, r.Claim = file, m.claims[file]
	} else {
		r.User = author
	}
	return r
}

// describeWrite completes the record of a write of a DaemonSet. d is the entry before the write, if there is one.
func (m *Manager) describeWrite(r *history.Record, d *specs.Entry, w cluster.Write) error {
	if w.Deleted {
		if isDaemonSet(d) {
			r.Changed, r.Outcome, r.Replaces = []string{"deleted"}, history.Deleted, m.finalVerdict(d, w)
		}
		return nil
	}
	object, body, err := m.Written.Peek(w)
	if err != nil || len(body.Revisions) == 0 {
		return err
	}
	ds, current := object.(*appsv1.DaemonSet), body.Revisions[len(body.Revisions)-1]
	if !isDaemonSet(d) {
		r.Revision, r.Outcome, r.Changed = revisionOf(ds, current), "", []string{describeCreation(ds)}
		return nil
	}
	r.Changed, err = differences(d.Object, ds)
	if daemonset.RevisionHash(current) != specs.CurrentRevision(d.Revisions) {
		r.Revision, r.Outcome, r.Replaces = revisionOf(ds, current), "", m.finalVerdict(d, w)
		r.Changed = describeRevision(current, r.Changed)
	} else if isAcceptance(d.Object, ds) {
		r.Changed = append(r.Changed, "accepted the restored revision")
	}
	r.Changed = shorten(r.Changed)
	return err
}

// finalVerdict returns the result of the current revision when a write replaces it.
func (m *Manager) finalVerdict(d *specs.Entry, w cluster.Write) history.Verdict {
	v := m.verdictOf(d)
	_, hasFailed := failureOf(d)
	switch {
	case w.Author == restored.ByRollback && hasFailed:
		v.Outcome = history.RolledBack
	case v.Outcome == history.Progressing && d.HasCompleted():
		v.Outcome = history.Complete
	case v.Outcome == history.Progressing:
		v.Outcome = history.Superseded
	}
	return v
}
