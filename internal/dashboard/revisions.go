package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kjson "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/linediff"
)

type revision struct {
	Number int64 `json:"number"`
	// Created is omitted for a restored revision, which has the time of its first use. RestoredFrom is its first number, if that is known.
	Created      metav1.Time `json:"created,omitzero"`
	Restored     bool        `json:"restored,omitempty"`
	RestoredFrom int64       `json:"restoredFrom,omitempty"`
	Failed       bool        `json:"failed,omitempty"`
	Cause        string      `json:"cause,omitempty"`
	Images       []string    `json:"images"`
	Diff         *diff       `json:"diff,omitempty"` // from the previous revision; nil for the oldest
}

// diff is the difference between the pod templates of two revisions, and between the contents of their ConfigMaps.
type diff struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Lines are lines of YAML, see linediff.Compare.
	Lines    []string                  `json:"lines"`
	Error    string                    `json:"error,omitempty"`
	Contents []revisionmeta.Difference `json:"contents,omitempty"`
}

// describeRevisions converts a history, and returns the newest revision first.
func (u user) describeRevisions(ctx context.Context, ds *appsv1.DaemonSet, history []appsv1.ControllerRevision) []revision {
	list := []revision{}
	for i, r := range slices.Backward(history) {
		v := revision{Number: r.Revision, Cause: r.Annotations["kubernetes.io/change-cause"], Images: imagesOf(r)}
		v.Failed = i < len(history)-1 && revisionmeta.IsFailedRevision(ds, &r)
		v.RestoredFrom, v.Restored = revisionmeta.FirstNumber(&r)
		isNewer := func(earlier appsv1.ControllerRevision) bool {
			return r.CreationTimestamp.Before(&earlier.CreationTimestamp)
		}
		v.Restored = v.Restored || slices.ContainsFunc(history[:i], isNewer) // earlier releases do not record the first number
		if !v.Restored {
			v.Created = r.CreationTimestamp
		}
		if i > 0 {
			v.Diff = u.diffRevisions(ctx, ds, history[i-1], r)
		}
		list = append(list, v)
	}
	return list
}

func (u user) diffRevisions(ctx context.Context, ds *appsv1.DaemonSet, from, to appsv1.ControllerRevision) *diff {
	d := &diff{From: from.Revision, To: to.Revision, Lines: []string{}, Contents: u.diffContents(ctx, ds, from, to)}
	before, errFrom := templateText(from)
	after, errTo := templateText(to)
	lines, err := linediff.Compare(before, after)
	if err = cmp.Or(errFrom, errTo, err); err != nil {
		d.Error = "Cannot compare the pod templates: " + err.Error()
		return d
	}
	d.Lines = append(d.Lines, lines...)
	return d
}

// diffContents asks the API how the ConfigMaps of two revisions differ, so the user's permissions apply. The page is useful without the
// answer, so an error becomes a note.
func (u user) diffContents(ctx context.Context, ds *appsv1.DaemonSet, from, to appsv1.ControllerRevision) []revisionmeta.Difference {
	names := revisionmeta.ContentsOf(&from).Differing(revisionmeta.ContentsOf(&to))
	if len(names) == 0 {
		return nil
	}
	var list revisionmeta.ChangeList
	query := url.Values{"from": {strconv.FormatInt(from.Revision, 10)}, "to": {strconv.FormatInt(to.Revision, 10)}}
	if err := u.api.get(ctx, route.DaemonSetChanges.Path(ds.Namespace, ds.Name), query, &list); err != nil {
		return []revisionmeta.Difference{{ConfigMap: strings.Join(names, ", "), Note: "Cannot compare the contents: " + err.Error()}}
	}
	return list.Changes
}

// templateText returns the pod template of a revision as YAML, without the fingerprint of its contents. It keeps the fields that this
// release does not know.
func templateText(r appsv1.ControllerRevision) (string, error) {
	var patch struct {
		Spec struct {
			Template map[string]any `json:"template"`
		} `json:"spec"`
	}
	if err := kjson.UnmarshalCaseSensitivePreserveInts(r.Data.Raw, &patch); err != nil {
		return "", fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	template := patch.Spec.Template
	delete(template, "$patch")
	unstructured.RemoveNestedField(template, "metadata", "annotations", revisionmeta.AnnotationSnapshots)
	if rest, _, _ := unstructured.NestedMap(template, "metadata", "annotations"); len(rest) == 0 {
		unstructured.RemoveNestedField(template, "metadata", "annotations")
	}
	text, err := yaml.Marshal(template)
	if err != nil {
		return "", fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	return string(text), nil
}

// listRevisions returns the history of a daemon set, the oldest first.
func (u user) listRevisions(ctx context.Context, ds *appsv1.DaemonSet) ([]appsv1.ControllerRevision, error) {
	var all appsv1.ControllerRevisionList
	if err := u.api.get(ctx, "/apis/apps/v1/namespaces/"+ds.Namespace+"/controllerrevisions", nil, &all); err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(all.Items, func(r appsv1.ControllerRevision) bool { return !metav1.IsControlledBy(&r, ds) })
	slices.SortFunc(own, func(a, b appsv1.ControllerRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	return own, nil
}

// imagesOf returns the images of a revision's containers.
func imagesOf(r appsv1.ControllerRevision) []string {
	var ds appsv1.DaemonSet
	images := []string{}
	if json.Unmarshal(r.Data.Raw, &ds) != nil { // a newer release may store something else
		return images
	}
	for _, c := range podspec.Containers(&ds.Spec.Template.Spec) {
		images = append(images, c.Image)
	}
	return images
}
