// Package objects encodes what the fleet's replicated store keeps: the objects that users write, with their history, the exclusions of
// lost hosts from updates, and the fleet level. Package cluster, which replicates them, does not interpret them.
package objects

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Body is an object's content in the replicated store. Package cluster does not interpret it.
type Body struct {
	Created metav1.Time `json:"created"`
	// Since is the generation in which the spec of a DaemonSet or Job last changed; 0 means this version's. Users see it as
	// metadata.generation. Every write creates a version, but in Kubernetes a change of metadata does not increment the generation.
	Since     uint64                       `json:"since,omitempty"`
	Object    json.RawMessage              `json:"object"`
	Revisions []*appsv1.ControllerRevision `json:"revisions,omitempty"`
	// UID is that of a Job. It is random, because hosts identify what they have run by it. Other kinds derive their uid from their birth.
	UID types.UID `json:"uid,omitempty"`
	// Scope has the hosts of a Job, as the door that created the Job saw them.
	Scope job.Scope `json:"scope,omitzero"`
	// Tentative is set if this version of a DaemonSet has a new revision that the client's next write may complete.
	Tentative *revision.Tentative `json:"tentative,omitempty"`
	// Update is the latest update of a DaemonSet. See revision.UpdateOf for a body without it.
	Update *revisionmeta.Update `json:"update,omitempty"`
}

// History returns the revisions of the DaemonSet that was decoded from the body.
func (b Body) History(ds *appsv1.DaemonSet) revision.History {
	return revision.Parse(ds, b.Revisions, b.Update)
}

// Key returns the store's key of an object.
func Key(r manifest.Ref) string { return r.Kind + "/" + r.Namespace + "/" + r.Name }

// RefOf is the inverse of Key.
func RefOf(key string) (manifest.Ref, error) {
	parts := strings.SplitN(key, "/", 3)
	if len(parts) != 3 {
		return manifest.Ref{}, fmt.Errorf("key %q is not kind/namespace/name", key)
	}
	return manifest.Ref{Kind: parts[0], Namespace: parts[1], Name: parts[2]}, nil
}

// Read decodes a stored object and fills in its defaults, uid, creation time and the version's generation.
func Read(o cluster.Object) (manifest.Object, Body, error) {
	d, err := decode(o)
	if err != nil {
		return nil, Body{}, err
	}
	return d.asVersion(o)
}

func decode(o cluster.Object) (decoded, error) {
	ref, err := RefOf(o.Key)
	if err != nil {
		return decoded{}, err
	}
	d := decoded{encoded: o.Body}
	if err = json.Unmarshal(o.Body, &d.body); err == nil {
		d.object, err = manifest.DecodeBody(d.body.Object)
	}
	if err != nil {
		return decoded{}, fmt.Errorf("cannot read %s: %w", ref, err)
	}
	manifest.DefaultStored(d.object) // the release that wrote it may have had fewer defaults
	return d, nil
}

// asVersion fills in the fields that depend on the version.
func (d decoded) asVersion(o cluster.Object) (manifest.Object, Body, error) {
	ref, err := RefOf(o.Key)
	if err != nil {
		return nil, Body{}, err
	}
	object, b := d.object, d.body
	object.SetUID(daemonset.UID(ref.Kind, ref.Namespace, ref.Name, o.Birth))
	if ref.Kind == manifest.KindJob && b.UID != "" {
		object.SetUID(b.UID)
	}
	object.SetCreationTimestamp(b.Created)
	if ref.Kind == manifest.KindDaemonSet || ref.Kind == manifest.KindJob {
		object.SetGeneration(int64(o.Version.Generation))
	}
	if b.Since == 0 {
		b.Since = o.Version.Generation
	}
	return object, b, nil
}

// SameGeneration returns an object's body for a new version without changes, so that users still see the same generation. It preserves
// unknown fields.
func SameGeneration(o cluster.Object) []byte {
	var all map[string]json.RawMessage
	hasGeneration := strings.HasPrefix(o.Key, manifest.KindDaemonSet+"/") || IsJobKey(o.Key)
	if !hasGeneration || json.Unmarshal(o.Body, &all) != nil || all["since"] != nil {
		return o.Body
	}
	all["since"] = strconv.AppendUint(nil, o.Version.Generation, 10)
	if b, err := json.Marshal(all); err == nil {
		return b
	}
	return o.Body
}

// UnknownFields lists the fields of a stored object that this picketd does not know.
func UnknownFields(o cluster.Object) []string {
	var b Body
	if o.Deleted || json.Unmarshal(o.Body, &b) != nil {
		return nil
	}
	return manifest.UnknownFields(b.Object)
}
