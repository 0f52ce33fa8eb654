package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Backups of earlier releases have no checksums. Their hashes identify versions and detect only some changes: Object.Hash may be keyed with
// a secret of the lost fleet, or depend on earlier versions. A mismatch is an error only if it cannot have such a cause.

// body is the part of Object.Body that this package reads.
type body struct {
	Object    json.RawMessage              `json:"object"`
	Revisions []*appsv1.ControllerRevision `json:"revisions"`
}

func (o Object) decodeBody() (manifest.Object, body, error) {
	var b body
	if err := json.Unmarshal(o.Body, &b); err != nil {
		return nil, b, err
	}
	if slices.Contains(b.Revisions, nil) {
		return nil, b, errors.New("a revision is null")
	}
	object, err := manifest.DecodeBody(b.Object)
	return object, b, err
}

// verifyHashes checks an object without a checksum.
func (o Object) verifyHashes() error {
	object, b, err := o.decodeBody()
	if err != nil || len(o.Hash) != sha256.Size || len(o.Content) != sha256.Size {
		return nil // the host refuses it, unless its release is newer and knows the kind
	}
	if ds, ok := object.(*appsv1.DaemonSet); ok {
		if err := verifyRevisions(ds, b.Revisions); err != nil {
			return err
		}
	}
	stored, err := decodeTree(b.Object)
	if err != nil {
		return err
	}
	typed := manifest.Hash(object)
	hashes := [][]byte{typed[:], storedHash(b.Object)}
	matches := func(hash []byte) bool {
		return slices.ContainsFunc(hashes, func(h []byte) bool { return bytes.Equal(h, hash) })
	}
	applied := lastApplied(object)
	switch {
	case applied != nil && !o.hasContentOf(object):
		return errors.New("its last applied manifest does not match its hash")
	case matches(o.Content):
		return nil
	case applied == nil || bytes.Equal(o.Hash, o.Content): // then Content is the hash of the object itself
		return errors.New("it does not match its hash")
	case matches(o.Hash):
		return nil
	}
	return verifyAppliedFields(object, stored, applied)
}

// storedHash is manifest.Hash as the release that stored the object computed it, with the defaults and fields of that release.
func storedHash(object []byte) []byte {
	tree, _ := decodeTree(object) // it has been decoded before
	metadata, _ := tree["metadata"].(map[string]any)
	annotations, _ := metadata["annotations"].(map[string]any)
	delete(metadata, "creationTimestamp")
	delete(metadata, "managedFields")
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	if len(annotations) == 0 {
		delete(metadata, "annotations")
	}
	text, _ := json.Marshal(tree)
	sum := sha256.Sum256(text)
	return sum[:]
}

// lastApplied returns the manifest that was applied last, with its defaults; nil if there is none.
func lastApplied(object manifest.Object) map[string]any {
	applied := reflect.New(reflect.TypeOf(object).Elem()).Interface().(manifest.Object)
	if json.Unmarshal([]byte(object.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), applied) != nil {
		return nil
	}
	manifest.Default(applied)
	text, _ := manifest.Encode(applied) // typed objects always encode
	tree, _ := decodeTree(text)
	return tree
}

// hasContentOf reports whether the hashes include the hash of the object's last applied manifest. Content depends on the defaults of a
// release. The entry in Past does not: it is manifest.WrittenHash with its first bytes replaced by a prefix.
func (o Object) hasContentOf(object manifest.Object) bool {
	const prefix = 8
	applied, written := manifest.AppliedHash(object), manifest.WrittenHash(object)
	return bytes.Equal(o.Content, applied[:]) || slices.ContainsFunc(o.Past, func(mark []byte) bool { return bytes.HasSuffix(mark, written[prefix:]) })
}

// verifyAppliedFields compares an object with its last applied manifest. It compares only the fields still owned by the manager that
// applied the manifest, because other managers may have changed the rest.
func verifyAppliedFields(object manifest.Object, stored, applied map[string]any) error {
	for _, entry := range object.GetManagedFields() {
		if entry.FieldsV1 == nil || (entry.Manager != "kubectl-client-side-apply" && !strings.HasPrefix(entry.Manager, "file:")) {
			continue
		}
		fields := entry.FieldsV1.GetRawBytes()
		owned, err := decodeTree(fields)
		if err != nil || !bytes.Contains(fields, []byte(corev1.LastAppliedConfigAnnotation)) {
			continue
		}
		if path := firstDifference(owned, stored, applied); path != "" {
			return fmt.Errorf("%s differs from the manifest that set it", path[1:])
		}
	}
	return nil
}

// firstDifference returns the path of an owned value that the manifest has and the object does not. It skips maps and lists that several
// managers can share.
func firstDifference(owned, stored, applied map[string]any) string {
	for _, key := range slices.Sorted(maps.Keys(owned)) {
		name, isField := strings.CutPrefix(key, "f:")
		below, _ := owned[key].(map[string]any)
		if !isField || applied[name] == nil || name == corev1.LastAppliedConfigAnnotation {
			continue
		}
		if inner, isMap := applied[name].(map[string]any); isMap {
			has, _ := stored[name].(map[string]any)
			if path := firstDifference(below, has, inner); path != "" {
				return "." + name + path
			}
		} else if len(below) == 0 && !reflect.DeepEqual(stored[name], applied[name]) {
			return "." + name
		}
	}
	return ""
}

// verifyRevisions checks that every revision's template matches its hash, and that one of them is the DaemonSet's template.
func verifyRevisions(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) error {
	wanted := ds.Spec.Template.DeepCopy()
	manifest.DefaultTemplate(wanted)
	found := false
	for _, r := range revisions {
		template, err := daemonset.Template(r)
		if err != nil || !daemonset.MatchesHash(ds, r) {
			return fmt.Errorf("its revision %d (%s) does not match its hash", r.Revision, r.Name)
		}
		manifest.DefaultTemplate(template)
		found = found || apiequality.Semantic.DeepEqual(template, wanted)
	}
	if !found {
		return errors.New("its pod template does not match any of its revisions")
	}
	return nil
}
