package pods

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/sys/file"
)

// A container with Docker's defaults keeps the files that it has written, its layer, through a reboot, picket stop and picket restart. But
// these end its pod. So that pod leaves a note, with which the DaemonSet's next pod finds the layers.

// leftLayers is that note.
type leftLayers struct {
	Name     string `json:"name"`     // see pod.Begin.Layers
	Revision string `json:"revision"` // only a pod of this revision gets them
}

// layerRemovalTimeout limits the removal of layers that no pod has taken.
const layerRemovalTimeout = 2 * time.Minute

func (s RecordStore) notesDir() string { return filepath.Join(s.Dir, "layers") }

func (s RecordStore) notePath(daemonSet types.NamespacedName) string {
	return filepath.Join(s.notesDir(), daemonSet.Namespace+"_"+daemonSet.Name)
}

// readNote returns what the last pod of a DaemonSet has left; zero if it has left nothing.
func (s *Set) readNote(daemonSet types.NamespacedName) (left leftLayers) {
	data, err := os.ReadFile(s.Records.notePath(daemonSet))
	if err == nil {
		err = json.Unmarshal(data, &left)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot find the files that a container wrote before it stopped", "daemonset", daemonSet, "error", err)
	}
	return left
}

func (h *Pod) layers() string { return cmp.Or(h.Layers, string(h.Pod.UID)) }

// leaveLayers writes the note of a pod that stops without an update, and reports whether the layers must stay.
func (s *Set) leaveLayers(h *Pod) bool {
	if h.Stop != nil || !dockerlike.HasDefaults(h.Pod.Annotations) {
		return false
	}
	data, err := json.Marshal(leftLayers{Name: h.layers(), Revision: revisionOf(h.Pod)})
	if err == nil {
		err = os.MkdirAll(s.Records.notesDir(), 0o750)
	}
	if err == nil {
		err = file.ReplaceState(s.Records.notePath(Owner(h.Pod)), data, true)
	}
	if err != nil {
		s.log.Warn("cannot keep the files that a container has written for its next start", "pod", h.Pod.Name, "error", err)
	}
	return err == nil
}

// findLayers gives a new pod the layers that a pod of its revision has left, unless that pod still writes to them.
func (s *Set) findLayers(h *Pod) {
	name := s.layersLeftFor(h)
	isWriting := func(other *Pod) bool { return other.layers() == name && other.Stop != nil && !other.HasEnded() }
	if name != "" && !slices.ContainsFunc(s.ByOwner.Of(Owner(h.Pod)), isWriting) {
		h.Layers = name
	}
}

// MissesLayers reports whether a warm pod was prepared too early to take the layers that its predecessor has left.
func (s *Set) MissesLayers(h *Pod) bool {
	name := s.layersLeftFor(h)
	return name != "" && name != h.Layers
}

// layersLeftFor returns the name of the layers that a pod of the same revision has left, or "".
func (s *Set) layersLeftFor(h *Pod) string {
	if !IsDaemon(h.Pod) || !dockerlike.HasDefaults(h.Pod.Annotations) {
		return ""
	}
	if left := s.readNote(Owner(h.Pod)); left.Revision == revisionOf(h.Pod) {
		return left.Name
	}
	return ""
}

// dropNote removes the note when a pod of its DaemonSet runs, and the layers unless that pod has taken them.
func (s *Set) dropNote(h *Pod) {
	if !IsDaemon(h.Pod) {
		return
	}
	left := s.readNote(Owner(h.Pod))
	if left.Name == "" {
		return
	}
	if err := os.Remove(s.Records.notePath(Owner(h.Pod))); err != nil {
		s.log.Warn("cannot remove the note about the files of a container", "pod", h.Pod.Name, "error", err)
	}
	if left.Name != h.Layers {
		go s.removeLayers(context.Background(), func(name string) bool { return name == left.Name })
	}
}

// RemoveUnusedLayers removes the layers that belong to no pod, and wait for no DaemonSet that exists.
func (s *Set) RemoveUnusedLayers(ctx context.Context, exists func(daemonSet types.NamespacedName) bool) {
	used := sets.New[string]()
	for _, h := range s.ByUID {
		used.Insert(h.layers())
	}

	notes, _ := os.ReadDir(s.Records.notesDir()) // it is missing until the first shutdown
	for _, note := range notes {
		var daemonSet types.NamespacedName
		daemonSet.Namespace, daemonSet.Name, _ = strings.Cut(note.Name(), "_")
		if exists(daemonSet) {
			used.Insert(s.readNote(daemonSet).Name)
		} else {
			_ = os.Remove(filepath.Join(s.Records.notesDir(), note.Name())) // the next agent tries again
		}
	}
	s.removeLayers(ctx, func(name string) bool { return !used.Has(name) })
}

func (s *Set) removeLayers(ctx context.Context, matches func(name string) bool) {
	ctx, cancel := context.WithTimeout(ctx, layerRemovalTimeout)
	defer cancel()
	if err := s.Config.Runtime.RemoveLayers(ctx, matches); err != nil {
		s.log.Warn("cannot remove the files of earlier containers; they stay until picketd restarts", "error", err)
	}
}
