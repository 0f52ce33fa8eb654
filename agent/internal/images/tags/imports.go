package tags

import (
	"fmt"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/runtime"
)

// RecordImports publishes which images a user has imported here. DaemonSets whose pods wait for such an image use it immediately, other
// DaemonSets at their next update.
func (m *Manager) RecordImports(list []runtime.ImportedImage, author string) (done []string) {
	m.Objects.Refresh()
	for _, image := range list {
		text := fmt.Sprintf("%s is on %s as %s", image.Name, m.Node.Name, image.Digest)
		if why := m.CheckWritable(core.AnyKey); why != nil {
			text += "; the import is not announced to the other hosts: " + why.Error()
		} else {
			text += m.publishImport(image, author)
		}
		done = append(done, text)
	}
	for name := range m.specs.Entries {
		m.localPods.Pods.ByUID.ImagesChanged(name) // with policy Never, pods find the image locally
	}
	return done
}

func (m *Manager) publishImport(image runtime.ImportedImage, author string) (text string) {
	before := m.Digests.Get(objects.Imports)
	imports := before.WithImport(image.Name, image.Digest, m.Node.Name)
	m.WriteImages(objects.Imports, 0, imports, author)
	var taken, later []string
	for name, d := range m.specs.Entries {
		if d.Object == nil || d.Job != nil {
			continue
		}
		now, next := map[string]string{}, map[string]string{}
		known := m.Digests.Get(name).Of(specs.CurrentRevision(d.Revisions))
		for ref := range currentTags(d).Policies {
			switch {
			case runtime.NormalImage(ref) != image.Name || known[ref] == image.Digest:
			case objects.IsDigest(known[ref]):
				next[ref] = image.Digest
			default:
				now[ref] = image.Digest
			}
		}
		if len(now) > 0 {
			taken = append(taken, name.String())
			m.storeLookups(name, specs.CurrentRevision(d.Revisions), confirmedLookups(now))
		}
		if len(next) > 0 {
			later = append(later, fmt.Sprintf("picket rollout restart -n %s ds/%s", name.Namespace, name.Name))
			m.WriteImages(name, uint64(d.Object.Generation), m.Digests.Get(name).WithNext(next), author)
		}
	}
	slices.Sort(taken)
	slices.Sort(later)
	if len(taken) > 0 {
		text += "; it is used by " + strings.Join(taken, ", ")
	}
	if len(later) > 0 {
		text += "; to roll it out, run: " + strings.Join(later, ", ")
	}
	for _, r := range before.Revisions {
		if imports.Of(r.Revision) == nil {
			text += fmt.Sprintf("\nWarning: the fleet keeps only its last %d imports, so %s may remove %s when its disk is full. "+
				"To make room in the list, run: %s", len(imports.Revisions), r.Host, r.Revision, condition.ImportsFillDisk.CommandFor(r.Host))
		}
	}
	return text
}

// Import is an image that a user has imported.
type Import struct{ Name, Digest string }

// LocalImports returns the images that were imported on this host, the oldest first.
func (m *Manager) LocalImports() (list []Import) {
	for _, r := range m.Digests.Get(objects.Imports).Revisions {
		if r.Host == m.Node.Name {
			list = append(list, Import{r.Revision, r.Digests[r.Revision]})
		}
	}
	return list
}

// ForgetImports publishes that this host no longer has the images with these digests.
func (m *Manager) ForgetImports(digests []string, author string) error {
	m.Objects.Refresh()
	before := m.Digests.Get(objects.Imports)
	after := before.WithoutImports(m.Node.Name, digests)
	if len(after.Revisions) == len(before.Revisions) {
		return nil
	}
	w, err := m.imagesWrite(objects.Imports, 0, after, author)
	if err != nil {
		return err
	}
	w.Version.Hash[0] = 0 // a concurrent import on another door must win, or its image would lose its protection
	return m.Commit([]cluster.Write{w})
}
