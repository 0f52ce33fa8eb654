package plancmd

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
	"github.com/picketd/picket/internal/prune"
)

// plan is the output.
type plan struct {
	Steps []step `json:"steps"`
}

// step is one effect of a change on an object.
type step struct {
	Object  string `json:"object"`
	Action  string `json:"action"`
	Message string `json:"message"` // continues a sentence that begins with Object
	// Warning is set for an effect that the user may not intend.
	Warning bool   `json:"warning,omitempty"`
	File    string `json:"file,omitempty"`
	// Before and After are the object as YAML, for actionCreate and actionChange.
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
	// Hosts are those on which pods start, restart or stop. Canaries are the probable hosts of the first wave.
	Hosts           []string `json:"hosts,omitempty"`
	Canaries        []string `json:"canaries,omitempty"`
	ExpectedSeconds int64    `json:"expectedSeconds,omitempty"`
}

// These are the actions of a step.
const (
	actionCreate    = "Create"
	actionChange    = "Change"
	actionRefuse    = "Refuse"
	actionPrune     = "Prune"
	actionLeave     = "Leave"
	actionStart     = "Start"
	actionRestart   = "Restart"
	actionNoRestart = "NoRestart"
	actionStop      = "Stop"
	actionDetour    = "Detour" // the collection refuses a run with this action
	actionProtect   = "Protect"
	actionUnprotect = "Unprotect"
)

// definition is an object as a file has it.
type definition struct {
	object manifest.Object
	file   file
	// secrecy is the highest that any file with the object asks for.
	secrecy secrecy
}

// definitionsOf ignores errors: `picket check` reports those of new files, and a correction must not depend on the old file.
func definitionsOf(files []file) map[manifest.Ref]definition {
	all := map[manifest.Ref]definition{}
	for _, f := range files {
		for _, object := range manifest.Check(f.Name, f.Content).File.Objects {
			ref := manifest.RefOf(object)
			all[ref] = definition{object, f, max(all[ref].secrecy, f.secrecyOf(ref.Kind))}
		}
	}
	return all
}

// change is a decoded request.
type change struct {
	before, after map[manifest.Ref]definition
	prunes        bool
	protects      bool
	hosts         map[string]hostConfig // by name
}

// touched returns the objects whose definitions are new, different or gone. A door does not apply the other objects again.
func (c change) touched() []manifest.Ref {
	all := maps.Clone(c.before)
	maps.Copy(all, c.after)
	return slices.DeleteFunc(sortedRefs(all), func(ref manifest.Ref) bool {
		return hasSameContent(c.before[ref].object, c.after[ref].object)
	})
}

// hasSameContent compares objects as they were last applied. It is false if one of them does not exist.
func hasSameContent(a, b manifest.Object) bool {
	return a != nil && b != nil && manifest.WrittenHash(a) == manifest.WrittenHash(b)
}

// wasAppliedByFile is false if a client has applied or created the object's content. A door never takes such content for that of a late file.
func wasAppliedByFile(object manifest.Object) bool {
	return slices.ContainsFunc(object.GetManagedFields(), func(entry metav1.ManagedFieldsEntry) bool {
		hasApplied := entry.FieldsV1 != nil && strings.Contains(entry.FieldsV1.GetRawString(), corev1.LastAppliedConfigAnnotation)
		return hasApplied && strings.HasPrefix(entry.Manager, filemerge.AuthorPrefix)
	})
}

func (c change) secrecyOf(ref manifest.Ref) secrecy {
	return max(c.before[ref].secrecy, c.after[ref].secrecy)
}

func sortedRefs[V any](m map[manifest.Ref]V) []manifest.Ref {
	return slices.SortedFunc(maps.Keys(m), func(a, b manifest.Ref) int { return cmp.Compare(a.String(), b.String()) })
}

// planner holds the state of one call of newPlan.
type planner struct {
	change
	fleet     *fleet
	next      map[manifest.Ref]manifest.Object // fleet.objects after the change
	nextNodes []*corev1.Node                   // fleet.nodes after the change
	steps     []step
}

// newPlan does no I/O.
func newPlan(c change, f *fleet) (plan, error) {
	p := &planner{change: c, fleet: f, next: maps.Clone(f.objects), nextNodes: f.nodesWith(c.hosts), steps: []step{}}
	var removed []manifest.Ref
	for _, ref := range c.touched() {
		if d, ok := c.after[ref]; !ok {
			removed = append(removed, ref)
		} else if err := p.addWrite(ref, d); err != nil {
			return plan{}, fmt.Errorf("cannot compare %s of %s: %w", ref, d.file.Name, err)
		}
	}
	p.addRemovals(removed)
	if c.protects {
		p.protectFleet()
	}
	p.addRollouts()
	return plan{p.steps}, nil
}

func (p *planner) addWrite(ref manifest.Ref, d definition) error {
	s, current := step{Object: ref.String(), File: d.file.Name}, p.fleet.objects[ref]
	// The fleet has had this content from another door. A door that catches up undoes no rollback or manual change that has followed.
	if hasSameContent(current, d.object) && wasAppliedByFile(current) {
		return nil
	}
	merged, _, err := filemerge.Apply(current, d.object, filemerge.AuthorPrefix+s.File)
	if err != nil {
		s.Action, s.Warning, s.Message = actionRefuse, true, "will be refused, and with it all of "+s.File
		if p.secrecyOf(ref) == showAll { // an error can quote a value
			s.Message += ": " + err.Error()
		}
		p.steps = append(p.steps, s)
		return nil
	}
	p.next[ref] = merged
	s.Before, s.After, err = render(current, merged, p.secrecyOf(ref))
	if err != nil || s.Before == s.After {
		return err
	}
	s.Action, s.Message = actionChange, "will be changed by "+s.File
	if current == nil {
		s.Action, s.Message = actionCreate, "will be created from "+s.File
	}
	// Only the door knows whether the fleet has had this content since the door's last file.
	last := p.before[ref].object
	wasReplaced := last != nil && !hasSameContent(current, last) && !hasSameContent(current, d.object)
	if wasReplaced {
		s.Message += ", unless the fleet has had this version from another door and has replaced it"
	}
	p.steps = append(p.steps, s)
	return nil
}

func (p *planner) addRemovals(removed []manifest.Ref) {
	result := prune.Decide(p.pruneInput(removed))
	for _, o := range result.Objects {
		s := step{Object: o.Ref.String(), File: o.File, Action: actionLeave, Warning: true}
		switch {
		case p.prunes:
			s.Action, s.Message = actionPrune, "will be pruned: it was in "+o.File
			delete(p.next, manifest.Ref(o.Ref))
		case o.Kind == manifest.KindDaemonSet:
			s.Message = "will keep running until you prune: it was in " + o.File
		default:
			s.Message = "will stay until you prune: it was in " + o.File
		}
		p.steps = append(p.steps, s)
	}
	for _, k := range result.Kept {
		p.steps = append(p.steps, step{
			Object: k.Ref.String(), File: k.File, Action: actionLeave, Warning: true, Message: "will stay, because " + k.Message + ": it was in " + k.File,
		})
	}
}

// pruneInput assumes that all doors get the change. Only a door knows all users of an object, so it may keep more.
func (p *planner) pruneInput(removed []manifest.Ref) prune.Input {
	inventory := &prune.Inventory{}
	in := prune.Input{Doors: []prune.Door{{Inventory: inventory}}, Stored: map[prune.Ref]prune.Stored{}, Uses: map[prune.Ref][]prune.Ref{}}
	drop := func(ref prune.Ref, file string) {
		inventory.Dropped = append(inventory.Dropped, prune.Dropped{Ref: ref, File: file})
		in.Stored[ref] = prune.Stored{}
	}
	for _, ref := range removed {
		if p.fleet.objects[ref] != nil {
			drop(prune.Ref(ref), p.before[ref].file.Name)
		}
	}
	for _, o := range p.fleet.prunable {
		if _, ok := p.after[manifest.Ref(o.Ref)]; !ok {
			drop(o.Ref, path.Base(o.File))
		}
	}
	for user, object := range p.next {
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			for _, ref := range slices.Concat(manifest.ConfigRefs(ds), manifest.NeededAccounts(ds), manifest.NeededClasses(ds)) {
				in.Uses[prune.Ref(user)] = append(in.Uses[prune.Ref(user)], prune.Ref(ref))
			}
		}
	}
	return in
}
