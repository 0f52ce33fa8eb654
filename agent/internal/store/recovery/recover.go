package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
)

// Survey implements losses.Service.
func (m *Manager) Survey(ctx context.Context) (s losses.Survey, err error) {
	m.WaitAfterStart(ctx, cluster.ContentsPresent)
	err = m.locked(ctx, func() error {
		unasked := m.ask(ctx, m.peers())
		for _, member := range m.Fleet.Members().Members {
			if !member.Alive && m.isPeer(member) {
				unasked = append(unasked, member.Node)
			}
		}
		s, err = m.fullSurvey(ctx)
		s.Unasked = slices.Sorted(slices.Values(unasked))
		return err
	})
	return s, err
}

func (m *Manager) fullSurvey(ctx context.Context) (losses.Survey, error) {
	unknown, err := m.unknownDaemonSets(ctx)
	m.review()
	for key := range m.withheld { // picket status must agree with the survey
		m.withheld[key] = m.Now().Add(-Interval)
	}
	return m.survey(unknown), err
}

// Recover implements losses.Service.
func (m *Manager) Recover(ctx context.Context, r losses.Request) (s losses.Survey, err error) {
	err = m.locked(ctx, func() error {
		ctx := context.WithoutCancel(ctx) // the loop uses the Manager's fields, so this call must wait for it
		s, err = m.fullSurvey(ctx)
		if err != nil {
			return err
		}
		if s.ID != r.ID {
			return apierrors.NewBadRequest("the list of missing objects has changed, so nothing was done: run the command again")
		}
		var saved backup.File
		if len(m.behind) > 0 && m.last.info != nil {
			saved, err = readSnapshot(m.last.path, m.stateKeys())
			if err != nil {
				m.last.info = nil
				return fmt.Errorf("cannot read %s: %w", m.last.path, err)
			}
		}
		if err := m.Do(ctx, func() error { return m.apply(ctx, r, saved) }); err != nil {
			return err
		}
		s, err = m.fullSurvey(ctx)
		if err == nil && s.IsComplete() && m.Fleet.SelfIsDoor() {
			m.unsaved = true
			m.reportFailure(ctx, m.updateSnapshot(ctx)) // at once, or the next start would report the loss again
		}
		return err
	})
	return s, err
}

// apply runs in the loop.
func (m *Manager) apply(ctx context.Context, r losses.Request, saved backup.File) error {
	m.Objects.Refresh()
	steps := []func() error{m.adoptStranded, func() error { return m.restoreBehind(saved, r.Author) }}
	if r.Discard {
		steps = []func() error{steps[1], func() error { return m.overrideStranded(r.Author) }, steps[0]}
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
		m.review()
	}
	if err := m.supersedeAwaited(m.awaitedCopies()); err != nil {
		return err
	}
	giveUp := r.AcceptLoss || r.Discard
	if err := m.deleteWithheld(giveUp, r.Author); err != nil || !giveUp {
		return err
	}
	if err := m.supersedeAwaited(slices.Collect(maps.Keys(m.Store.Awaited()))); err != nil {
		return err
	}
	m.settleBehind(func(entry) bool { return true })
	m.settleState()
	return m.LocalPods.RemoveUnknown(ctx)
}

// adoptStranded stores the listed objects, and what else their certificates have signed, such as digests and the progress of updates.
// They are then orphans of this door, which signs them again.
func (m *Manager) adoptStranded() error {
	confirmed := map[string]bool{}
	for _, o := range m.listedStranded() {
		confirmed[string(o.Credential)] = true
	}
	maps.DeleteFunc(m.stranded, func(_ string, o cluster.Object) bool { return !confirmed[string(o.Credential)] })
	if len(m.stranded) == 0 {
		return nil
	}
	if err := m.CheckWritable(core.AnyKey); err != nil {
		return core.AsStatus(err)
	}
	_, refused, err := m.Store.MergeAll(slices.Collect(maps.Values(m.stranded)))
	m.Objects.Refresh()
	m.Fleet.FetchContents()
	m.Signer.ResignAfter(0)
	return errors.Join(append(refused, err)...)
}

// overrideStranded replaces the stranded objects on all hosts with what this door has, or deletes them. It keeps only the revocations
// and new pod ranges, which cannot be deleted.
func (m *Manager) overrideStranded(author string) error {
	var writes []cluster.Write
	kept := map[string]cluster.Object{}
	for _, o := range m.listedStranded() {
		key := o.Key
		own, exists := m.Store.Get(key)
		if objects.IsRevocation(key) || (!objects.IsUserKey(key) && !exists) {
			kept[key] = o
			continue
		}
		w := cluster.Write{Key: key, Deleted: true, Author: author}
		if exists && !own.Deleted && !own.Withheld {
			w = cluster.Write{Key: key, Body: objects.SameGeneration(own), Hash: own.Version.Hash, Content: own.Content, Author: own.Author}
		}
		w.Version, w.Merges = &cluster.Version{Generation: o.Version.Generation + 1, Hash: w.Hash}, []cluster.Object{o}
		writes = append(writes, w)
	}
	if err := m.Commit(writes); err != nil {
		return err
	}
	m.stranded = kept
	return nil
}

// restoreBehind writes the versions of the last snapshot that the store lacks.
func (m *Manager) restoreBehind(saved backup.File, author string) error {
	if len(m.behind) == 0 {
		return nil
	}
	keys := m.behindKeys()
	list := slices.DeleteFunc(saved.Objects, func(o backup.Object) bool {
		_, isSnapshot := objects.SnapshotInBackup(o.Key)
		return !keys[o.Key] && !isSnapshot
	})
	results, err := m.Registry.RestoreObjects(list, backup.Options{IgnoreQuota: true, Author: author}, keys)
	for _, r := range results {
		if r.Outcome == backup.Refused {
			err = errors.Join(err, fmt.Errorf("cannot restore %s: %s", r.Object, r.Message))
		}
	}
	var writes []cluster.Write
	for _, e := range m.behind {
		if stored, _ := m.Store.Get(e.Key); e.Deleted {
			writes = append(writes, objects.Tombstone(stored, e.Author))
		} else if e.Revocation != nil {
			w, invalid := objects.NewRevocation(*e.Revocation)
			writes, err = append(writes, w), errors.Join(err, invalid)
		}
	}
	if err = errors.Join(err, m.Commit(writes)); err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	m.settleBehind(m.canRestore)
	return nil
}

// deleteWithheld writes the tombstones again whose history is lost, because they could not be re-signed. With all, it also deletes the
// objects that are known only by name.
func (m *Manager) deleteWithheld(all bool, author string) error {
	var writes []cluster.Write
	for _, o := range m.Store.Lacking() {
		if m.Fleet.SelfIsDoor() && objects.IsUserKey(o.Key) && (all || o.Deleted) {
			writes = append(writes, objects.Tombstone(o, author))
		}
	}
	return m.Commit(writes)
}

// supersedeAwaited makes the contents that this door has the last version of objects whose later content is lost.
func (m *Manager) supersedeAwaited(keys []string) error {
	if !m.Fleet.SelfIsDoor() {
		return nil
	}
	stored, err := m.Store.ResignAll(keys, objects.SameGeneration)
	m.Objects.ApplyAll(stored)
	m.Fleet.Send(stored)
	return err
}
