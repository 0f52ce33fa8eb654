package registry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/agent/internal/store/quota"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// maxGeneration limits the generation of an object in a backup. Other hosts refuse a higher generation for an object that is new to them.
const maxGeneration = 1 << 32

// CreateBackup returns the pod ranges and all user objects except Jobs among the stored objects, and the reasons why any are missing on this
// host. Call it outside the loop.
func (m *Manager) CreateBackup(ctx context.Context, stored []cluster.Object) (backup.File, error) {
	file := backup.File{Format: backup.Format, Fleet: m.Fleet.Settings.Name, Host: m.Node.Name, Picketd: m.Fleet.Settings.Version, Time: m.Now().UTC()}
	var withheld []cluster.Object
	for _, o := range stored {
		if _, isRange := nodes.OfRangeKey(o.Key); !isRange && !objects.IsRestorable(o) && !isListedSnapshot(o.Key, stored) {
			continue
		}
		if o.Withheld {
			withheld = append(withheld, o)
			continue
		}
		saved := backup.Object{
			Key: objects.BackupKey(o.Key), Generation: o.Version.Generation, Birth: o.Birth, Author: o.Author, Time: o.Time,
			Body: objects.SameGeneration(o), Hash: o.Version.Hash[:], Content: o.Content[:],
		}
		for _, c := range o.Contents() {
			if c != o.Content {
				saved.Past = append(saved.Past, c[:])
			}
		}
		file.Objects = append(file.Objects, saved)
	}
	err := m.Do(ctx, func() error {
		file.Problems = m.backupProblems(withheld)
		for i := range file.Objects {
			file.Objects[i].Unfinished = m.isUnfinished(file.Objects[i])
		}
		return nil
	})
	if err != nil {
		return backup.File{}, err
	}
	return file, nil
}

// isUnfinished reports whether an object is a DaemonSet whose current revision has yet to pass.
func (m *Manager) isUnfinished(o backup.Object) bool {
	ref, _ := objects.RefOf(o.Key) // other keys have no kind
	d := m.specs.Entries[types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}]
	if ref.Kind != manifest.KindDaemonSet || d == nil || d.Object == nil {
		return false
	}
	isLaterVersion := uint64(d.Object.Generation) != o.Generation
	isFinished := m.hasPassed(d) || d.Judgment.Current.IsComplete() // it may select no host
	return isLaterVersion || !isFinished
}

func (m *Manager) backupProblems(withheld []cluster.Object) (problems []string) {
	if why := cmp.Or(m.RemovedReason, m.OutdatedReason); why != "" {
		problems = append(problems, why+": take the backup on another host")
	}
	for _, err := range m.Store.Damaged() {
		problems = append(problems, err.Error()+": take the backup on another host")
	}
	var keys []string
	for _, o := range withheld {
		if !objects.IsSnapshotKey(o.Key) || m.isCurrentSnapshot(o.Key) {
			keys = append(keys, o.Key)
		}
	}
	switch {
	case len(keys) == 0:
		return problems
	case m.secrets.LockedMessage != "":
		return append(problems, m.secrets.LockedMessage)
	case m.Fleet.SelfIsDoor():
		return append(problems, "this door has not received the contents of "+objects.ListKeys(keys))
	}
	return append(problems, fmt.Sprintf("%d ConfigMaps and Secrets are missing, because this is a plain host: take the backup on a door", len(keys)))
}

// RestoreObjects restores the objects of a backup. An object that cannot be restored is reported in its result, and does not block the
// others. The objects in replace are restored as with options.Replace.
func (m *Manager) RestoreObjects(list []backup.Object, options backup.Options, replace map[string]bool) ([]backup.Result, error) {
	if err := cmp.Or(m.CheckWritable(core.AnyKey), m.Objects.BeforePut()); err != nil {
		return nil, core.AsStatus(err)
	}
	results, writes := make([]backup.Result, 0, len(list)), []cluster.Write(nil)
	usage := quota.Of(m.Store)
	for _, o := range list {
		options := options
		options.Replace = options.Replace || replace[o.Key]
		w, outcome, err := m.restoreOne(o, options, writes)
		if err == nil && len(w.Body) > cluster.MaxBody {
			err = &cluster.TooLargeError{Key: o.Key, Size: len(w.Body)}
		}
		if err == nil && !options.IgnoreQuota {
			if err = usage.Add(w); err != nil {
				err = fmt.Errorf("%w, or restore with --ignore-quota", err)
			}
		}
		result := backup.Result{Object: o.Key, Outcome: outcome}
		if ref, err := objects.RefOf(o.Key); err == nil {
			result.Object = ref.String()
		}
		switch {
		case err != nil:
			result.Outcome, result.Message = backup.Refused, err.Error()
		case w.Key != "":
			writes = append(writes, w)
		}
		if _, isSnapshot := objects.SnapshotInBackup(o.Key); err != nil || !isSnapshot { // users see a snapshot as a part of its DaemonSet's history
			results = append(results, result)
		}
	}
	if options.DryRun {
		return results, nil
	}
	writes, err := m.WithRevisions(writes)
	if err == nil {
		err = m.Commit(writes)
	}
	if err != nil {
		return nil, core.AsStatus(err)
	}
	return results, nil
}

// restoreOne returns the write that restores an object; the write is empty if there is nothing to do. after are the writes so far.
func (m *Manager) restoreOne(o backup.Object, options backup.Options, after []cluster.Write) (w cluster.Write, _ backup.Outcome, err error) {
	if s, ok := objects.SnapshotInBackup(o.Key); ok {
		w, err = m.restoreSnapshot(s, o, after)
		return w, backup.Restored, err
	}
	if name, ok := nodes.OfRangeKey(o.Key); ok {
		return podranges.Restore(m.hosts, name, o, options)
	}
	ref, _ := objects.RefOf(o.Key)
	if err := checkBackupEntry(ref, o, m.Fleet.Settings.Version); err != nil {
		return w, "", err
	}
	object, b, err := objects.Read(cluster.Object{Key: o.Key, Body: o.Body})
	if err = cmp.Or(err, m.checkAddressesFree(object)); err != nil {
		return w, "", err
	}
	if is := manifest.RefOf(object); is != ref {
		return w, "", fmt.Errorf("the entry contains a different object, %s", is)
	}
	if errs := manifest.Validate(object, object); len(errs) > 0 { // the rules for new objects may have become stricter since
		return w, "", decodelimit.Errors(errs).ToAggregate()
	}
	if err := cmp.Or(o.Verify(), podranges.CheckClusterCIDR(m.hosts, object)); err != nil { // an earlier picket has not verified it
		return w, "", err
	}
	previous, known := m.Store.Get(o.Key)
	if previous.Withheld { // its version is known, but this door has not received its content
		if previous.Version.Generation >= o.Generation && previous.Version.Hash != objects.Content(o.Hash) && !options.Replace {
			return w, "", fmt.Errorf("%s changed it after the backup, at %s, and no reachable host has that content: start a host that has it, or restore with --replace",
				previous.Author, previous.Time.UTC().Format(time.RFC3339))
		}
		o.Generation = max(o.Generation, previous.Version.Generation)
	}
	if birth := m.Store.Birth(o.Key); known || birth > 1 { // the object exists, or existed
		o.Birth, o.Generation = birth, max(birth, o.Generation+1)
	}
	if ds, ok := object.(*appsv1.DaemonSet); ok {
		if err := m.restoreHistory(&b, ds, o, after); err != nil {
			return w, "", err
		}
	}
	for _, r := range b.Revisions {
		for i := range r.OwnerReferences { // kubectl rollout history shows only revisions of the present object
			r.OwnerReferences[i].UID = daemonset.UID(ref.Kind, ref.Namespace, ref.Name, o.Birth)
		}
	}
	if known && !previous.Deleted && !previous.Withheld {
		return m.restoreOver(previous, o, object, b, options, after)
	}
	w, err = restoreMissing(previous, o, b)
	return w, backup.Restored, err
}

// restoreHistory converts the revisions in the body of a backup for this fleet.
func (m *Manager) restoreHistory(b *objects.Body, ds *appsv1.DaemonSet, o backup.Object, after []cluster.Write) error {
	request := revision.Request{Intent: revision.Restore, DaemonSet: ds, UID: ds.UID}
	facts := revision.Facts{Now: m.Now(), Objects: m.transaction(after).For(ds), Progress: revision.Progress{HasCompleted: !o.Unfinished}}
	next, err := revision.Next(b.History(ds), request, facts)
	if err != nil {
		return err
	}
	b.Revisions, b.Update = next.Objects(), &next.Update
	level12.Encode(m.Fleet.Level(), b.Revisions)
	return nil
}

// checkBackupEntry checks the kind and the version of an object in a backup. release is that of this picketd.
func checkBackupEntry(ref manifest.Ref, o backup.Object, release string) error {
	switch _, kept := objects.Resources[ref.Kind]; {
	case !kept:
		return fmt.Errorf("picketd %s does not support this kind: restore it on a host with a newer release", release)
	case ref.Kind == manifest.KindJob:
		return errors.New("a Job is never restored, because it would run again: to run it, create it with picket apply")
	case o.Birth == 0 || o.Birth > o.Generation || o.Generation > maxGeneration || len(o.Hash) != sha256.Size || len(o.Content) != sha256.Size:
		return errors.New("the generation, birth, hash or content field is invalid: the backup was modified or is damaged")
	}
	return nil
}

// restoreMissing returns the write of a missing object. It keeps unknown fields and the stored version, so that a host that returns with
// the old state does not undo later changes.
func restoreMissing(previous cluster.Object, o backup.Object, b objects.Body) (cluster.Write, error) {
	var all map[string]json.RawMessage
	err := json.Unmarshal(o.Body, &all)
	if err == nil && len(b.Revisions) > 0 {
		all["revisions"], err = json.Marshal(b.Revisions)
	}
	if err == nil && b.Update != nil {
		all["update"], err = json.Marshal(b.Update)
	}
	if err != nil {
		return cluster.Write{}, err
	}
	body, err := json.Marshal(all)
	if err != nil {
		return cluster.Write{}, err
	}
	past := contentsIn(o.Past)
	if previous.Deleted || previous.Withheld {
		past = append(previous.Contents(), past...)
	}
	return cluster.Write{
		Key: o.Key, Version: &cluster.Version{Generation: o.Generation, Hash: objects.Content(o.Hash)}, Birth: o.Birth, Body: body,
		Content: objects.Content(o.Content), Past: past, Author: o.Author, Time: o.Time, Seen: true,
	}, nil
}

// restoreOver compares an object of a backup with the current object. If they are equal, only the missing history is restored: a manifest
// file may have recreated the object.
func (m *Manager) restoreOver(
	previous cluster.Object, o backup.Object, object manifest.Object, b objects.Body, options backup.Options, after []cluster.Write,
) (w cluster.Write, _ backup.Outcome, err error) {
	current, old, err := objects.Read(previous)
	if err != nil {
		return w, "", err
	}
	equal := manifest.Hash(withoutDerived(current)) == manifest.Hash(withoutDerived(object))
	unknown := append(objects.UnknownFields(previous), manifest.UnknownFields(b.Object)...)
	if len(unknown) > 0 {
		equal = SameJSON(old.Object, b.Object)
	}
	switch {
	case !equal && !options.Replace:
		return w, backup.Kept, nil
	case equal && len(unknown) > 0:
		return w, backup.Unchanged, nil
	case len(unknown) > 0:
		return w, "", fmt.Errorf("picketd %s does not support its fields %s: restore it on a host with a newer release", m.Fleet.Settings.Version, strings.Join(unknown, ", "))
	}
	c := change{author: options.Author, object: object, after: after}
	if ds, ok := object.(*appsv1.DaemonSet); ok {
		c.earlier = b.History(ds)
	}
	outcome := backup.Replaced
	if equal {
		outcome, c.author, c.object = backup.HistoryRestored, previous.Author, current
	}
	w, err = m.prepare(c)
	if err != nil {
		return w, "", err
	}
	past := contentsIn(o.Past)
	if equal && !lacksPast(previous.Contents(), past) && !lacksRevisions(old.Revisions, w.Body) {
		return cluster.Write{}, backup.Unchanged, nil
	}
	w.Past = append(past, w.Past...)
	return w, outcome, nil
}

// SameJSON reports whether two JSON documents have the same value.
func SameJSON(a, b []byte) bool {
	var x, y any
	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && reflect.DeepEqual(x, y)
}

// lacksPast reports whether the newest past content of a backup is missing from known.
func lacksPast(known, past []objects.Content) bool {
	for _, c := range slices.Backward(past) {
		if !objects.IsMark(c) {
			return !slices.Contains(known, c)
		}
	}
	return false
}

// lacksRevisions reports whether a new body has revisions that the DaemonSet does not have now.
func lacksRevisions(now []*appsv1.ControllerRevision, body []byte) bool {
	var next objects.Body
	return json.Unmarshal(body, &next) == nil && slices.ContainsFunc(next.Revisions, func(r *appsv1.ControllerRevision) bool { return !specs.HasRevision(now, r.Name) })
}

func contentsIn(list [][]byte) []objects.Content {
	var contents []objects.Content
	for _, c := range list {
		if len(c) == sha256.Size {
			contents = append(contents, objects.Content(c))
		}
	}
	return contents
}
