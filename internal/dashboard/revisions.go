package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/podspec"
)

type revision struct {
	Number  int64       `json:"number"`
	Created metav1.Time `json:"created"`
	Cause   string      `json:"cause,omitempty"`
	Images  []string    `json:"images"`
	Diff    *diff       `json:"diff,omitempty"` // from the previous revision; nil for the oldest
}

// diff is the difference between the pod templates of two revisions.
type diff struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Lines are lines of YAML with the prefix "-", "+" or " ", as in a unified diff. The line "@" separates the hunks.
	Lines []string `json:"lines"`
	Error string   `json:"error,omitempty"`
}

// describeRevisions converts a history, and returns the newest revision first.
func describeRevisions(history []appsv1.ControllerRevision) []revision {
	list := []revision{}
	for i, r := range slices.Backward(history) {
		v := revision{Number: r.Revision, Created: r.CreationTimestamp, Cause: r.Annotations["kubernetes.io/change-cause"], Images: imagesOf(r)}
		if i > 0 {
			v.Diff = diffRevisions(history[i-1], r)
		}
		list = append(list, v)
	}
	return list
}

const (
	// maxDiffLines limits the templates that are compared, because the time for a comparison is quadratic in the worst case.
	maxDiffLines = 5000
	// diffContext is the number of unchanged lines around a change.
	diffContext = 3
)

func diffRevisions(from, to appsv1.ControllerRevision) *diff {
	d := &diff{From: from.Revision, To: to.Revision, Lines: []string{}}
	a, errFrom := templateLines(from)
	b, errTo := templateLines(to)
	if err := cmp.Or(errFrom, errTo); err != nil {
		d.Error = "Cannot compare the revisions: " + err.Error()
		return d
	}
	before, after := strings.Join(a, "\n")+"\n", strings.Join(b, "\n")+"\n"
	changes, err := udiff.ToUnifiedDiff("", "", before, udiff.Lines(before, after), diffContext)
	if err != nil {
		d.Error = "Cannot compare the revisions: " + err.Error()
	}
	prefixes := map[udiff.OpKind]string{udiff.Equal: " ", udiff.Delete: "-", udiff.Insert: "+"}
	for i, hunk := range changes.Hunks {
		if i > 0 {
			d.Lines = append(d.Lines, "@")
		}
		for _, line := range hunk.Lines {
			d.Lines = append(d.Lines, prefixes[line.Kind]+strings.TrimSuffix(line.Content, "\n"))
		}
	}
	return d
}

// templateLines returns the pod template of a revision as YAML. It keeps the fields that this release does not know.
func templateLines(r appsv1.ControllerRevision) ([]string, error) {
	var patch struct {
		Spec struct{ Template map[string]json.RawMessage }
	}
	if err := json.Unmarshal(r.Data.Raw, &patch); err != nil {
		return nil, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	delete(patch.Spec.Template, "$patch")
	text, err := yaml.Marshal(patch.Spec.Template)
	if err != nil {
		return nil, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	if len(lines) > maxDiffLines {
		return nil, fmt.Errorf("the pod template of revision %d has more than %d lines", r.Revision, maxDiffLines)
	}
	return lines, nil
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
