package convert

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/project"
)

// Options apply to all services.
type Options struct {
	// Namespace is left out of the manifests if it is "".
	Namespace    string
	NodeSelector map[string]string
	// FollowsDirectory lets a project without a name replace its daemons from the directory of another release. See project.SourceLabel.
	FollowsDirectory bool
}

// Result has the objects of all services, and what the user must know about them.
type Result struct {
	// Project is the value of project.Label.
	Project string
	// DaemonSets has the names for all services of a compose project, also for those that were not converted.
	DaemonSets []string
	// Manifests are the objects without empty fields. Those that a DaemonSet uses come before it.
	Manifests []*unstructured.Unstructured
	// Checked has the manifests as `picket check` reads them.
	Checked manifest.CheckedFile
	// Warnings probably need a change. Notes are differences from Docker.
	Warnings, Notes []string

	options Options
	objects []manifest.Object
	errs    []string

	isSubstituting bool // compose-go reads a value of a compose file, and not of an env file

	reported sets.Set[string] // the errors, warnings and notes

	*budget
	origins
	isNamed      bool                    // otherwise the project has the name of its directory
	readable     []string                // the variables whose values are in a DaemonSet or a ConfigMap
	confidential map[int64][]fs.FileInfo // by size; see isConfidential
}

func newResult(o Options, from origins) *Result {
	return &Result{options: o, reported: sets.New[string](), budget: newBudget(), origins: from, confidential: map[int64][]fs.FileInfo{}}
}

func (r *Result) fail(format string, args ...any) { r.report(&r.errs, format, args...) }
func (r *Result) warn(format string, args ...any) { r.report(&r.Warnings, format, args...) }
func (r *Result) note(format string, args ...any) { r.report(&r.Notes, format, args...) }

// report appends a text to a list, unless it was reported before.
func (r *Result) report(list *[]string, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !r.reported.Has(text) {
		r.reported.Insert(text)
		*list = append(*list, text)
	}
}

// PrintWarnings prints the warnings, one on each line.
func (r *Result) PrintWarnings(w io.Writer) {
	for _, text := range r.Warnings {
		fmt.Fprintln(w, "Warning:", text)
	}
}

// PrintNotes prints the notes, one on each line.
func (r *Result) PrintNotes(w io.Writer) {
	for _, text := range r.Notes {
		fmt.Fprintln(w, "Note:", text)
	}
}

// finish returns all errors of the conversion. If there are none, it creates and checks the manifests.
func (r *Result) finish() (err error) {
	if len(r.errs) > 0 {
		return errors.New(strings.Join(r.errs, "\n"))
	}
	r.noteReadable()
	var stream bytes.Buffer
	for _, object := range r.objects {
		object.SetNamespace(r.options.Namespace)
		object.SetLabels(r.labels())
		fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
		if err != nil {
			return err
		}
		delete(fields, "status")
		dropEmpty(fields)
		m := &unstructured.Unstructured{Object: fields}
		r.Manifests = append(r.Manifests, m)
		if err := unstructured.UnstructuredJSONScheme.Encode(m, &stream); err != nil {
			return err
		}
		if err := resultBytes.check(stream.Len()); err != nil {
			return fmt.Errorf("%s: %w", manifest.RefOf(object), err)
		}
	}
	r.Checked = manifest.Check("", stream.Bytes())
	for _, e := range r.Checked.Errors {
		err = errors.Join(err, fmt.Errorf("the result is not valid: %s: %s: %s", e.Ref, e.Field, e.Text))
	}
	for i := range r.Checked.File.Warnings {
		r.Checked.File.Warnings[i].Line = 0 // the user has not written these lines
	}
	return err
}

func (r *Result) labels() map[string]string {
	labels := map[string]string{project.Label: r.Project}
	if r.options.FollowsDirectory && !r.isNamed && project.IsRelease(r.Project) {
		labels[project.SourceLabel] = project.SourceDirectory
	}
	return labels
}

// dropEmpty removes the nulls and empty objects that Go's types leave in a manifest. It reports whether value is one of them.
func dropEmpty(value any) bool {
	switch value := value.(type) {
	case map[string]any:
		maps.DeleteFunc(value, func(_ string, v any) bool { return dropEmpty(v) })
		return len(value) == 0
	case []any:
		for _, item := range value {
			dropEmpty(item)
		}
	}
	return value == nil
}
