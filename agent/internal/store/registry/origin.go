package registry

import (
	"cmp"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// recordOrigin notes on the revision that a write makes current which number it had first, and which files have asked for it. before is the
// history before the write, and after is its result.
func (m *Manager) recordOrigin(ds *appsv1.DaemonSet, before, after []*appsv1.ControllerRevision, c change) {
	if specs.CurrentRevision(before) == specs.CurrentRevision(after) {
		return
	}
	current := after[len(after)-1].DeepCopy()
	after[len(after)-1] = current
	former, err := specs.RevisionNamed(before, specs.CurrentRevision(after))
	if _, ok := revisionmeta.FirstNumber(current); !ok && err == nil && former.Revision != current.Revision {
		metav1.SetMetaDataAnnotation(&current.ObjectMeta, revisionmeta.AnnotationFirstNumber, strconv.FormatInt(former.Revision, 10))
	}
	delete(current.Annotations, revisionmeta.AnnotationFiles)
	files, isFile := strings.CutPrefix(cmp.Or(c.requester, c.author), objects.FileAuthor)
	if !isFile {
		return
	}
	if d := m.entryOf(ds); d != nil && d.Tentative(m.Now()) != nil { // this write completes the change of another file
		others := revisionmeta.FilesOfChange(d.Object, d.Revisions)
		if strings.Contains(others, files) {
			files = others
		} else if others != "" {
			files = others + " or " + files
		}
	}
	metav1.SetMetaDataAnnotation(&current.ObjectMeta, revisionmeta.AnnotationFiles, files)
}

// inheritNumber lets a new revision appear as the return of its equivalent, which may be nil.
func inheritNumber(r, equivalent *appsv1.ControllerRevision) {
	if equivalent == nil {
		return
	}
	first, _ := revisionmeta.FirstNumber(equivalent)
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationFirstNumber, strconv.FormatInt(cmp.Or(first, equivalent.Revision), 10))
}
