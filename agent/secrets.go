package agent

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// From fleetlevel.Guarded on, a host that is no door has the contents of those ConfigMaps and Secrets only that its pods name. Package
// cluster keeps them apart (cluster.Privacy); this file decides which host needs which.

// needs holds the keys of the ConfigMaps and Secrets that this host's pods name. It is nil until the loop has found them: then the host
// keeps what it has.
type needs struct {
	atomic.Pointer[map[string]bool]
}

func (f *fleet) privacy() cluster.Privacy {
	return cluster.Privacy{
		Private: func(key string) bool {
			kind, _, _ := strings.Cut(key, "/")
			return (configKinds[kind] || key == objects.HashKey) && f.isProtected()
		},
		Door:  f.selfIsDoor,
		Needs: f.isNeeded,
		May:   func(node, key string) bool { return f.grants(node, key) },
	}
}

// isNeeded reports whether this host's pods name a ConfigMap or Secret.
func (f *fleet) isNeeded(key string) bool {
	if found := f.needs.Load(); found != nil {
		return (*found)[key]
	}
	o, ok := f.store.Get(key)
	return ok && !o.Withheld
}

// partialWarning implements api.Options.Partial.
func (f *fleet) partialWarning(resource schema.GroupResource) string {
	if f.selfIsDoor() || !f.isProtected() || resource != resourceConfigMaps && resource != resourceSecrets {
		return ""
	}
	return fmt.Sprintf("%s is no door and has only the %s that its pods name; ask a door for all", f.settings.node, resource.Resource)
}

// updateNeeds updates which ConfigMaps and Secrets this host needs: those of DaemonSets that are placed here, and of pods that are still
// here.
func (l *loop) updateNeeds() {
	l.needsStale = false
	found := map[string]bool{}
	add := func(namespace string, spec *corev1.PodSpec) {
		for _, ref := range manifest.PodRefs(namespace, spec) {
			found[objects.Key(ref)] = true
		}
	}
	for name, d := range l.entries {
		if d.object != nil && daemonset.Place(d.object, l.node.Current).ShouldContinue {
			add(name.Namespace, &d.object.Spec.Template.Spec)
		}
	}
	for _, h := range l.pods.ByUID {
		add(h.Pod.Namespace, &h.Pod.Spec)
	}
	if before := l.fleet.needs.Load(); before != nil && maps.Equal(*before, found) {
		return
	}
	l.fleet.needs.Store(&found)
	l.nextDrop = l.now().Add(dropAfter)
	l.fleet.fetchContents()
}

// enableProtection applies what begins with fleetlevel.Guarded. Doors write ConfigMaps and Secrets anew, so that they can be withheld.
func (l *loop) enableProtection() {
	l.resignAfter(rand.N(resignWithin))
	l.beginProtection()
	for _, n := range l.nodes {
		n.Guarded = true
	}
}

// adoptLabels returns the writes that keep the restricted labels of hosts when the fleet is raised: from then on those in a host's
// configuration do not count.
func (l *loop) adoptLabels(level uint, author string) (writes []cluster.Write, err error) {
	if l.fleet.isProtected() || level < fleetlevel.Guarded {
		return nil, nil
	}
	for _, name := range slices.Sorted(maps.Keys(l.nodes)) {
		n := l.fullNode(name)
		restricted := n.RestrictedLabels()
		if len(restricted) == 0 || !l.inFleet(name) {
			continue
		}
		section := &corev1.Node{}
		if n.Written != nil {
			section = n.Written.DeepCopy()
		}
		section.TypeMeta, section.Name = metav1.TypeMeta{APIVersion: "v1", Kind: manifest.KindNode}, name
		if section.Labels == nil {
			section.Labels = map[string]string{}
		}
		maps.Copy(section.Labels, restricted)
		w, err := l.prepareWrite(author, section)
		if err != nil {
			return nil, err
		}
		writes = append(writes, w)
	}
	return writes, nil
}

const (
	// dropAfter is how long contents stay that no pod needs any more.
	dropAfter = time.Minute
	dropEvery = 10 * time.Minute
	// doorTrustedAfter is how long another door must have been one, and alive, until this host relies on it to have all contents. A new one
	// has fetched them by then.
	doorTrustedAfter = 3 * time.Minute
	// scrubAgain is a pause in which the loop does its other work.
	scrubAgain = 100 * time.Millisecond
	// contentsWithin is how long pods wait for contents that doors do not give. After that they fail as if there were none.
	contentsWithin = 3 * time.Second
)

// dropUnneeded deletes the contents of ConfigMaps and Secrets that this host no longer needs, and what is left of them in the state file. Without
// another door this host may be the last that has them: then it keeps them.
func (l *loop) dropUnneeded() {
	now := l.now()
	l.nextDrop = now.Add(dropEvery)
	since := l.otherDoorSince()
	switch held := since.Add(doorTrustedAfter); {
	case since.IsZero():
	case now.Before(held):
		l.nextDrop = held
	default:
		shed, err := l.store.Shed()
		if err != nil {
			l.reportFailure("NotForgotten", fmt.Errorf("ConfigMaps and Secrets that no pod needs here stay on the disk: %w", err))
		}
		l.objects.ApplyAll(shed)
	}
	l.encryptContents()
	more, err := l.store.ScrubSome()
	if err != nil {
		l.reportFailure("NotForgotten", err)
	}
	if more {
		l.nextDrop = now.Add(scrubAgain)
	} else if spare := l.store.Spare(); since.IsZero() && len(spare) > 0 {
		l.warn("NotForgotten", fmt.Errorf(
			"%d ConfigMaps and Secrets that no pod needs here stay on the disk: no other door is alive, and this host may be the last that has them", len(spare)))
	}
}

// otherDoorSince returns since when another host has been a door and alive; zero if there is none.
func (l *loop) otherDoorSince() (since time.Time) {
	for name, n := range l.nodes {
		m := l.members[name]
		if n == l.node || !n.Door || !m.Alive {
			continue
		}
		at := n.DoorSince
		if m.Since.After(at) {
			at = m.Since
		}
		if since.IsZero() || at.Before(since) {
			since = at
		}
	}
	return since
}

// applyWithheld removes an object whose content this host does not have from the cache. If pods need it, they keep what they had.
func (l *loop) applyWithheld(ref manifest.Ref) {
	if !l.fleet.isNeeded(objects.Key(ref)) {
		l.cache.Delete(resources[ref.Kind], ref.Namespace, ref.Name)
	}
	l.applyConfigChange(ref.Namespace)
}

// awaitContents returns until when a DaemonSet's pods wait for the contents of their ConfigMaps and Secrets, which are on their way.
func (l *loop) awaitContents(d *entry, now time.Time) (until time.Time) {
	if d.object == nil {
		return until
	}
	missing := slices.DeleteFunc(manifest.PodRefs(d.object.Namespace, &d.object.Spec.Template.Spec), func(ref manifest.Ref) bool {
		o, _ := l.store.Get(objects.Key(ref))
		return !o.Withheld || o.Deleted
	})
	switch {
	case len(missing) == 0 || !daemonset.Place(d.object, l.node.Current).ShouldRun:
		d.contentsMissingSince = time.Time{}
		return until
	case d.contentsMissingSince.IsZero():
		d.contentsMissingSince = now
	case !now.Before(d.contentsMissingSince.Add(contentsWithin)) && !d.contentsMissingReported && l.lockedMessage == "":
		d.contentsMissingReported = true
		l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, "ContentNotReceived", fmt.Sprintf(
			"%s has not received %s: no door can be reached, or the doors do not place this DaemonSet there", l.node.Name, missing[0]))
	}
	return d.contentsMissingSince.Add(contentsWithin)
}

// ensureHashKey writes the key of versions if the fleet has none. It returns false if it must be tried again soon.
func (l *loop) ensureHashKey() bool {
	o, exists := l.store.Get(objects.HashKey)
	if exists && (!o.Withheld || !l.isContentLost(o.Key)) || !l.fleet.isProtected() || l.checkWritable(anyKey) != nil {
		return true
	}
	if !l.fleet.isCurrent() {
		return false
	}
	if err := l.commit([]cluster.Write{objects.NewHashKey(levelAuthor)}); err != nil {
		l.reportFailure("HashKeyNotMade", fmt.Errorf("hosts can check guesses of Secrets that they do not have: %w", err))
	}
	return true
}

// lostAfter is how long a manifest file waits for the content of an object that it would change.
const lostAfter = 30 * time.Second

// isContentLost reports whether no host gives this door the content of an object: the disks that had it are lost, or the key to them. Then a
// manifest file writes it anew.
func (l *loop) isContentLost(key string) bool {
	maps.DeleteFunc(l.missingSince, func(key string, _ time.Time) bool { o, _ := l.store.Get(key); return !o.Withheld })
	if _, known := l.missingSince[key]; !known {
		l.missingSince[key] = l.now()
	}
	return l.fleet.isAlone() || l.now().Sub(l.missingSince[key]) >= lostAfter
}

// beginProtection schedules the removal of the contents that this host does not need, and the encryption of the others.
func (l *loop) beginProtection() { l.nextDrop, l.needsEncryption = l.now().Add(dropAfter), true }

// invalidateNeeds records that the DaemonSets, pods or labels of this host have changed.
func (l *loop) invalidateNeeds() { l.needsStale = true }

// contentsChanged records that a ConfigMap or Secret has changed. It may be one that could not be decrypted.
func (l *loop) contentsChanged() { l.lockedStale = l.lockedMessage != "" }

// syncSecrets updates what this host needs and what it cannot decrypt, if that may have changed.
func (l *loop) syncSecrets() {
	if l.needsStale && !l.fleet.selfIsDoor() {
		l.updateNeeds()
	}
	if l.lockedStale {
		l.checkLocked()
	}
}

// dropTask is the next removal of contents that this host does not need.
func (l *loop) dropTask() task { return task{l.nextDrop, l.dropUnneeded} }
