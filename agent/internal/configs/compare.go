package configs

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/linediff"
)

const (
	// maxDiffBytes limits the lines of all changes between two revisions.
	maxDiffBytes = 64 << 10
	// maxDiffKeys limits the changed keys of one ConfigMap that are compared.
	maxDiffKeys = 50
)

// Compare returns how the contents of two revisions of a DaemonSet differ. A ConfigMap that only one of them uses is a change of the
// template. It is safe for concurrent use.
func Compare(store objects.Getter, ds *appsv1.DaemonSet, from, to *appsv1.ControllerRevision) []revisionmeta.Difference {
	c := comparison{changes: []revisionmeta.Difference{}, room: maxDiffBytes}
	read := func(r *appsv1.ControllerRevision, name string) (*corev1.ConfigMap, error) {
		id := revisionmeta.ContentsOf(r)[name]
		if id == revisionmeta.Absent {
			return &corev1.ConfigMap{}, nil
		}
		return snapshotOf(ds, name, id).Read(store)
	}
	for _, name := range revisionmeta.ContentsOf(from).Differing(revisionmeta.ContentsOf(to)) {
		if revisionmeta.IsSecret(name) {
			c.addNote(name, "", "The contents have changed. The values of a Secret are not shown.")
			continue
		}
		before, errBefore := read(from, name)
		after, errAfter := read(to, name)
		if errBefore != nil || errAfter != nil {
			c.addNote(name, "", "This host does not have the contents of both revisions. A plain host has only those that its pods use: ask a door.")
			continue
		}
		c.addConfigMap(name, before, after)
	}
	return c.changes
}

type comparison struct {
	changes []revisionmeta.Difference
	room    int // the bytes that further lines may have
}

func (c *comparison) addNote(name, key, note string) {
	c.changes = append(c.changes, revisionmeta.Difference{ConfigMap: name, Key: key, Note: note})
}

func (c *comparison) addConfigMap(name string, before, after *corev1.ConfigMap) {
	keys := sets.KeySet(before.Data).Union(sets.KeySet(after.Data)).Union(sets.KeySet(before.BinaryData)).Union(sets.KeySet(after.BinaryData))
	changed := slices.DeleteFunc(slices.Sorted(maps.Keys(keys)), func(key string) bool {
		return before.Data[key] == after.Data[key] && bytes.Equal(before.BinaryData[key], after.BinaryData[key]) && has(before, key) == has(after, key)
	})
	for _, key := range changed[:min(len(changed), maxDiffKeys)] {
		c.addKey(name, key, before, after)
	}
	if more := len(changed) - maxDiffKeys; more > 0 {
		c.addNote(name, "", fmt.Sprintf("%d more keys have changed.", more))
	}
}

func (c *comparison) addKey(name, key string, before, after *corev1.ConfigMap) {
	if len(before.BinaryData[key])+len(after.BinaryData[key]) > 0 {
		c.addNote(name, key, "The binary value has changed.")
		return
	}
	lines, err := linediff.Compare(before.Data[key], after.Data[key])
	change := revisionmeta.Difference{ConfigMap: name, Key: key}
	switch {
	case err != nil:
		change.Note = "Cannot compare the values: " + err.Error() + "."
	case !has(before, key):
		change.Note = "The key was added."
	case !has(after, key):
		change.Note = "The key was removed."
	}
	for _, line := range lines {
		if len(line) >= c.room {
			change.Note = fmt.Sprintf("Only %d of %d lines are shown, because the changes are too large.", len(change.Lines), len(lines))
			break
		}
		change.Lines, c.room = append(change.Lines, line), c.room-len(line)-1
	}
	c.changes = append(c.changes, change)
}

func has(c *corev1.ConfigMap, key string) bool {
	_, isText := c.Data[key]
	_, isBinary := c.BinaryData[key]
	return isText || isBinary
}
