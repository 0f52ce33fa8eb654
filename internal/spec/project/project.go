// Package project records to which compose project an object belongs.
package project

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

const (
	// Label is on each object that picket has converted. Its value is the name of the compose project, or "" for a line of docker run.
	Label = "picket.io/project"
	// SourceLabel has the value SourceDirectory if nobody has chosen the project's name, which is that of a release's directory.
	SourceLabel     = "picket.io/project-source"
	SourceDirectory = "directory"
)

// Of returns the project of an object. converted is false if the object lacks the label.
func Of(object metav1.Object) (name string, converted bool) {
	name, converted = object.GetLabels()[Label]
	return name, converted
}

// IsApplied reports whether the last applied manifest of an object has put it into its project. Only admins can write that manifest,
// whereas the doors of earlier releases let operators set the label.
func IsApplied(object metav1.Object) bool {
	var applied metav1.PartialObjectMetadata
	if json.Unmarshal([]byte(object.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), &applied) != nil {
		return false
	}
	name, _ := Of(object)
	appliedName, converted := Of(&applied)
	return converted && appliedName == name
}

// CheckTakeover returns an error if a converted object would replace the object of another project.
func CheckTakeover(object, old metav1.Object) error {
	owner, _ := Of(old)
	name, converted := Of(object)
	if !converted || owner == "" || name == owner {
		return nil
	}
	if isOtherRelease(object, old) {
		return nil
	}
	return fmt.Errorf("the object belongs to the compose project %s. Rename the service, or deploy it to another namespace. "+
		"If it is the same project, write \"name: %[1]s\" in the compose file", owner)
}

// isOtherRelease reports whether an object comes from the same project as old, in the directory of another release.
func isOtherRelease(object, old metav1.Object) bool {
	name, _ := Of(object)
	owner, _ := Of(old)
	if object.GetLabels()[SourceLabel] != SourceDirectory || !IsRelease(owner) {
		return false
	}
	if !slices.Equal(lastingWords(name), lastingWords(owner)) {
		return false
	}
	ds, isDaemonSet := object.(*appsv1.DaemonSet)
	if !isDaemonSet {
		return true
	}
	before := old.(*appsv1.DaemonSet)
	return IsSameDaemon(ds, before) && !selectOtherHosts(ds, before)
}

// selectOtherHosts reports whether two DaemonSets need different values of one label, so that no host runs both.
func selectOtherHosts(a, b *appsv1.DaemonSet) bool {
	for key, value := range a.Spec.Template.Spec.NodeSelector {
		if other, ok := b.Spec.Template.Spec.NodeSelector[key]; ok && other != value {
			return true
		}
	}
	return false
}

// releasePart matches the parts of a directory's name that change with each release. A short number at the end of any other word is part
// of a name, as in site1 and s3.
var releasePart = regexp.MustCompile(strings.Join([]string{
	`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`, // a UUID
	`\bg?[0-9a-f]{7,}\b`,                            // a commit, also from git describe
	`\btmp\w{6,}`,                                   // a name from mktemp
	`\b(v|r|rc|rel|release|build|checkout|ci|deploy|job|pipeline|run)?[0-9]\w*`, // a number, a version or a time
	`[0-9]{3,}`, // the same at the end of a name
}, "|"))

// IsRelease reports whether a name looks like that of a directory for one release, such as shipper-41.
func IsRelease(name string) bool { return releasePart.MatchString(hyphenated(name)) }

// lastingWords returns the words of a name that stay from one release to the next.
func lastingWords(name string) []string {
	return strings.FieldsFunc(releasePart.ReplaceAllString(hyphenated(name), ""), func(r rune) bool { return r == '-' })
}

// hyphenated makes an underscore the end of a word for releasePart.
func hyphenated(name string) string { return strings.ReplaceAll(name, "_", "-") }

// IsSameDaemon reports whether two DaemonSets can be conversions of one service at different times.
func IsSameDaemon(a, b *appsv1.DaemonSet) bool {
	return slices.EqualFunc(a.Spec.Template.Spec.Containers, b.Spec.Template.Spec.Containers, func(ours, theirs corev1.Container) bool {
		return ours.Name == theirs.Name && programOf(ours) == programOf(theirs)
	})
}

// programOf returns the full name of a container's image without its tag and digest, or else the program of the host that it runs.
func programOf(c corev1.Container) string {
	if c.Image == poddefaults.HostImage {
		return append(slices.Concat(c.Command, c.Args), "")[0]
	}
	named, err := reference.ParseNormalizedNamed(c.Image)
	if err != nil {
		return c.Image
	}
	return named.Name()
}
