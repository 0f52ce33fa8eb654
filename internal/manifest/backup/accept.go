package backup

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// asNewVersion returns a modified object as the successor of the version in the backup. With the old version, hosts that still have the
// original would never notice the difference.
func (o Object) asNewVersion() (Object, error) {
	object, b, err := o.decodeBody()
	if err != nil {
		return o, fmt.Errorf("the object is damaged: %w; restore it from another copy of the backup, or repair the file", err)
	}
	if unknown := manifest.UnknownFields(b.Object); len(unknown) > 0 {
		return o, fmt.Errorf("the object was changed and has fields that this release does not support (%s): repair the file, or use a newer release", strings.Join(unknown, ", "))
	}
	manifest.Default(object)
	all, err := decodeTree(o.Body)
	if err == nil {
		b.Object, err = manifest.Encode(object)
	}
	if ds, ok := object.(*appsv1.DaemonSet); ok && err == nil {
		delete(all, "since") // the spec may be new
		ds.UID = daemonset.UID(manifest.KindDaemonSet, ds.Namespace, ds.Name, o.Birth)
		intact := slices.DeleteFunc(b.Revisions, func(r *appsv1.ControllerRevision) bool { return !daemonset.MatchesHash(ds, r) })
		revisions := daemonset.NextHistoryDefaulted(intact, ds, nil, manifest.DefaultTemplate)
		current := revisions[len(revisions)-1]
		if current.CreationTimestamp.IsZero() {
			current.CreationTimestamp = metav1.NewTime(o.Time)
		}
		all["revisions"] = revisions
		b.Object, err = daemonset.WithTemplate(b.Object, current)
	}
	if err != nil {
		return o, err
	}
	all["object"] = b.Object
	o.Body, err = json.Marshal(all)
	if err != nil {
		return o, err
	}
	content := manifest.AppliedHash(object)
	o.Generation, o.Content, o.Past = o.Generation+1, content[:], append(slices.Clip(o.Past), o.Content)
	o.Hash = make([]byte, sha256.Size)
	_, _ = rand.Read(o.Hash) // never fails; every host sees this hash, so it must not depend on Secret data
	o.Checksum, err = o.checksum()
	return o, err
}
