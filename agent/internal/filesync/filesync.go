// Package filesync applies the files of the manifests directory, and reports those that are invalid or no longer in effect.
package filesync

import (
	"fmt"
	"log/slog"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/network/services"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/agent/internal/store/overwritten"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager writes the objects of a file. Its methods run in the agent's loop; Consumer calls them from outside.
type Manager struct {
	*core.Env
	hosts     *hosts.Manager
	secrets   *secrets.Manager
	registry  *registry.Manager
	services  *services.Manager
	conflicts *conflicts.Manager
	tags      *tags.Manager

	Claims    Claims
	Audit     *slog.Logger  // used outside the loop, because its disk may hang
	deletions chan struct{} // see NoteDeletion
}

// New returns a Manager.
func New(
	env *core.Env, hosts *hosts.Manager, secrets *secrets.Manager, registry *registry.Manager, services *services.Manager,
	conflicts *conflicts.Manager, tags *tags.Manager,
) *Manager {
	return &Manager{
		Env: env, hosts: hosts, secrets: secrets, registry: registry, services: services, conflicts: conflicts, tags: tags,
		deletions: make(chan struct{}, 1),
	}
}

// WriteFile applies one manifest file: all of its objects or none. All hosts get the same file, some of them late. A late file must not
// restore content that the fleet has had and replaced since this host last applied the object, from whichever file. Older content is written,
// because that is a deliberate revert. So is content that was only applied by hand, because no late file can contain it. last is the record
// of the previous file; it is empty for a new path.
func (m *Manager) WriteFile(path string, last state.AppliedFile, wanted []manifest.Object) (older state.Contents, written []manifest.Ref, _ error) {
	author := objects.FileAuthor + path
	var changed, outdated []manifest.Object
	var replacements []replacement
	var doubtful []cluster.Object // versions that the file replaces, although it may be older
	for _, object := range wanted {
		ref := manifest.RefOf(object)
		previous, exists := m.Store.Get(objects.Key(ref))
		if previous.Withheld {
			if m.CheckWritable(core.AnyKey) != nil {
				continue // this host does not need it, and could not write it
			}
			if !m.secrets.IsContentLost(previous.Key) {
				return nil, nil, fmt.Errorf("%s: this host has not received the current content from the other hosts yet", ref)
			}
			previous, exists = cluster.Object{}, false
		}
		past := objects.HistoryOf(previous)
		current, merged, mergeErr := m.mergeFile(author, object, previous, exists)
		if merged == nil && mergeErr == nil { // nothing would change
			if past.ByHand(object) && m.CheckWritable(core.AnyKey) == nil {
				changed = append(changed, current) // marks the content as that of a file
			}
			continue
		}
		position, err := m.positionOf(previous, last)
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("%s: cannot read the records of applied files: %w", ref, err)
		case past.Since(position).Has(object) && !past.ByHand(object):
			outdated = append(outdated, object)
		case mergeErr != nil:
			return nil, nil, mergeErr
		default:
			changed, replacements = append(changed, merged), append(replacements, replacement{current, merged})
			if objects.MayBeLate(previous, object, position) {
				doubtful = append(doubtful, previous)
			}
		}
	}
	for _, r := range m.retries(author, last, wanted, replacements) {
		changed, replacements = append(changed, r.after), append(replacements, r)
	}
	m.warnAboutOutdated(path, outdated, replacements)
	if err := m.storeObjects(author, changed); err != nil {
		return nil, nil, err
	}
	for _, previous := range doubtful {
		now, _ := m.Store.Get(previous.Key)
		m.conflicts.Overwrites.Add(overwritten.LossToFile(now, previous), m.Now())
	}
	for _, object := range changed {
		written = append(written, manifest.RefOf(object))
	}
	m.warnAboutOverrides(path, replacements)
	older = state.Contents{}
	for _, object := range wanted {
		key := objects.Key(manifest.RefOf(object))
		now, _ := m.Store.Get(key)
		past := objects.HistoryOf(now)
		older[key] = past[:max(0, past.Index(object))]
	}
	return older, written, m.conflicts.Overwrites.Save()
}

// storeObjects saves the objects of a file, all or none. As in a write through the API, Services first get their addresses.
func (m *Manager) storeObjects(author string, list []manifest.Object) error {
	admitted, err := m.services.AdmitFile(list)
	if err != nil {
		return err
	}
	return m.registry.PutObjects(author, admitted...)
}

// warnAboutOutdated reports the objects of a file that are not applied. A DaemonSet reports its rollback itself.
func (m *Manager) warnAboutOutdated(path string, outdated []manifest.Object, replacements []replacement) {
	for _, object := range outdated {
		ref := manifest.RefOf(object)
		if stored, _ := m.Store.Get(objects.Key(ref)); !isReplaced(replacements, ref) && !isRolledBack(stored, object) && !isApplied(stored, object) {
			m.Warn(reasons.ManifestOutdated, fmt.Errorf("%s: %s was not applied, because this version of it was already %s. To restore it, use picket apply, "+
				"or change the object in the file", path, ref, describeChange(stored, object)))
		}
	}
}

// reportWrites names a file and the objects that it has written in the audit log, the log and an event. It runs outside the loop.
func (m *Manager) reportWrites(path string, written []manifest.Ref) {
	var names []string
	for _, ref := range written {
		m.Audit.Info("audit", "user", objects.FileAuthor+path, "verb", "apply", "resource", objects.Resources[ref.Kind].Resource,
			"namespace", ref.Namespace, "name", ref.Name, "file", path)
		names = append(names, ref.String())
	}
	if len(names) > 0 {
		m.Inform(reasons.ManifestApplied, path+": applied "+objects.ListKeys(names))
	}
}

// mergeFile merges a file's object into the current one, with kubectl's three-way merge. merged is nil if nothing would change. The
// file owns the fields that it changes: a server-side apply of them reports a conflict that names the file.
func (m *Manager) mergeFile(author string, object manifest.Object, previous cluster.Object, exists bool) (current, merged manifest.Object, err error) {
	if exists && !previous.Deleted {
		current, _, err = objects.Read(previous)
		if err != nil {
			return nil, nil, err
		}
	}
	merged, changed, err := filemerge.Apply(current, object, author)
	baseline := objects.Baseline(m.Store, merged, current)
	if baseline != current {
		err = nil // it comes from the validation against current
	}
	if err != nil || !changed {
		return current, nil, err
	}
	if errs := manifest.Validate(merged, baseline); len(errs) > 0 {
		return nil, nil, fmt.Errorf("%s: %w", manifest.RefOf(object), errs.ToAggregate())
	}
	if n, ok := merged.(*corev1.Node); ok {
		return nil, nil, fmt.Errorf("node %s: a manifest file cannot configure a Node; use the host's picketd.yaml, picket label or picket taint", n.Name)
	}
	api.Manage(current, merged, author)
	return current, merged, nil
}
