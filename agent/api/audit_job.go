package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/podspec"
)

// maxAuditedText bounds each text that the audit line of a Job takes from its template.
const maxAuditedText = 2048

// jobAttrs returns the log attributes that show what a new Job runs, and where; nil for other objects. The Job of `picket each` exists
// only for seconds, so the audit log is the only record. Unlike the arguments of an exec, these are no secret: viewers can read the Job.
func jobAttrs(created cache.Object) []any {
	j, ok := created.(*batchv1.Job)
	if !ok {
		return nil
	}
	spec := &j.Spec.Template.Spec
	var images, commands []string
	for _, c := range podspec.Containers(spec) {
		words := slices.Concat(c.Command, c.Args)
		for i, word := range words {
			words[i] = quoteWord(strings.ReplaceAll(word, "$$", "$")) // as the process receives it
		}
		images, commands = append(images, c.Image), append(commands, strings.Join(words, " "))
	}
	for _, key := range []string{job.AnnotationBefore, job.AnnotationAfter} {
		if command := j.Annotations[key]; command != "" {
			commands = append(commands, "sh -c "+quoteWord(command))
		}
	}
	return []any{
		"hosts", cutAudited(describePlacement(spec)), "image", cutAudited(strings.Join(images, "; ")), "command", cutAudited(strings.Join(commands, "; ")),
	}
}

func quoteWord(word string) string {
	if word == "" || strings.ContainsAny(word, " \t\n;'\"") {
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return word
}

func cutAudited(text string) string {
	if len(text) <= maxAuditedText {
		return text
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(text[:maxAuditedText], ""), len(text))
}

// describePlacement returns the required node labels and names of a pod, or "all".
func describePlacement(spec *corev1.PodSpec) string {
	var terms []string
	if a := spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			var parts []string
			for _, r := range slices.Concat(term.MatchFields, term.MatchExpressions) {
				parts = append(parts, describeRequirement(r))
			}
			terms = append(terms, strings.Join(parts, ","))
		}
	}
	all := []string{spec.NodeName, labels.Set(spec.NodeSelector).String(), strings.Join(terms, " or ")}
	return cmp.Or(strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " and "), "all")
}

// describeRequirement uses the syntax of label selectors. A host that is selected by name appears as that name.
func describeRequirement(r corev1.NodeSelectorRequirement) string {
	values, isOne := strings.Join(r.Values, ","), r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1
	switch {
	case isOne && r.Key == "metadata.name":
		return values
	case isOne:
		return r.Key + "=" + values
	case r.Operator == corev1.NodeSelectorOpExists:
		return r.Key
	case r.Operator == corev1.NodeSelectorOpDoesNotExist:
		return "!" + r.Key
	}
	return fmt.Sprintf("%s %s (%s)", r.Key, strings.ToLower(string(r.Operator)), values)
}
