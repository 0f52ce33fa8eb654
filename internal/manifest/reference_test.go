package manifest

import (
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/test/reference"
)

func TestReferenceOfKindsAndFields(t *testing.T) {
	reference.Check(t, "kinds.md", "# Supported kinds and fields\n\n"+reference.Prose("This page lists the kinds of Kubernetes objects and "+
		"the fields of a DaemonSet that picket supports, ignores or rejects. To check a manifest, run `picket check FILE`.")+
		describeKinds()+"\n## Fields of a DaemonSet\n\n"+reference.Prose("In these tables, `POD` stands for `"+podPath+"`. The rules for "+
		"`containers[]` also apply to `initContainers[]`, unless a field of `initContainers[]` is listed.")+
		"\n### Rejected fields\n\npicket rejects a DaemonSet that sets one of these fields.\n\n"+describeRules(refused, forbidden)+
		"\n### Ignored fields\n\npicket accepts these fields with a warning.\n\n"+describeRules(warned)+
		"\n### Supported fields\n\nThese fields have the same effect as in Kubernetes. So do the other values of the fields that are marked \"some values\" above.\n\n"+
		describeHonoured()+"\n")
}

func describeKinds() string {
	active, inert := reference.Table("Kind", "API version"), reference.Table("Kind", "API version", "Why it has no effect, or what to use instead")
	for _, k := range kinds {
		if !k.inert {
			active += reference.Row(k.name, reference.Code(k.gv.String()))
		} else {
			inert += reference.Row(k.name, reference.Code(k.gv.String()), hints[k.name])
		}
	}
	unsupported := map[string][]string{}
	for _, name := range sortedKeys(hints) {
		if _, stored := kindNamed(name); !stored {
			unsupported[hints[name]] = append(unsupported[hints[name]], name)
		}
	}
	var rows []string
	for hint, names := range unsupported {
		rows = append(rows, reference.Row(strings.Join(names, ", "), hint))
	}
	slices.Sort(rows)
	return "\n## Kinds\n\n### Supported kinds\n\n" + active + "\n" +
		reference.Prose("A Job needs the annotation `picket.io/run-on: EveryHost`, and cannot be in the manifests directory. See "+
			"[Run once on every host](../jobs.md).") + "\n### Kinds without an effect\n\n" +
		reference.Prose("The API stores these kinds with a warning, so that published manifests and charts can be applied unchanged. "+
			"picketd skips them in its manifests directory.") + "\n" + inert + "\n### Unsupported kinds\n\n" +
		reference.Prose("The API rejects these and all other kinds, and picketd skips them in its manifests directory. The other objects of "+
			"the file are applied. You can create a single Pod through the API, but not from the manifests directory.") + "\n" +
		reference.Table("Kinds", "What to use instead") + strings.Join(rows, "")
}

// shownRules returns the rules of a path that have one of the verdicts, unless they only repeat a rule for containers.
func shownRules(path string, verdicts ...verdict) []rule {
	return slices.DeleteFunc(slices.Clone(rules[path]), func(r rule) bool {
		field, init := strings.CutPrefix(path, initPath)
		same := func(other rule) bool { return other.verdict == r.verdict && other.text == r.text }
		return !slices.Contains(verdicts, r.verdict) || init && slices.ContainsFunc(rules[containerPath+field], same)
	})
}

func shortPath(path string) string { return reference.Code(strings.Replace(path, podPath, "POD", 1)) }

// sharedRows is a table of two columns, in which the fields with the same text share a row.
type sharedRows struct {
	texts  []string
	fields map[string][]string
}

func (s *sharedRows) add(field, text string) {
	if s.fields == nil {
		s.fields = map[string][]string{}
	}
	if s.fields[text] == nil {
		s.texts = append(s.texts, text)
	}
	s.fields[text] = append(s.fields[text], field)
}

func (s *sharedRows) table(headings ...string) string {
	table := reference.Table(headings...)
	for _, text := range s.texts {
		table += reference.Row(strings.Join(s.fields[text], ", "), text)
	}
	return table
}

func describeRules(verdicts ...verdict) string {
	var rows sharedRows
	for _, path := range sortedKeys(rules) {
		for _, r := range shownRules(path, verdicts...) {
			field := shortPath(path)
			if r.when != nil || r.key != nil {
				field += " (some values)"
			}
			if r.verdict == forbidden {
				r.text = "Kubernetes does not allow this field in a DaemonSet either"
			}
			if rest, ok := strings.CutPrefix(r.text, strings.TrimPrefix(path, podPath+".volumes[].")+" volumes "); ok {
				r.text = "these volumes " + rest
			}
			rows.add(field, r.text)
		}
	}
	return rows.table("Fields", "Why")
}

func describeHonoured() string {
	byParent := map[string][]string{}
	for _, path := range sortedKeys(rules) {
		if dot := strings.LastIndexByte(path, '.'); dot > 0 && len(shownRules(path, honoured)) > 0 {
			byParent[path[:dot]] = append(byParent[path[:dot]], path[dot+1:])
		}
	}
	var rows sharedRows
	for _, parent := range sortedKeys(byParent) {
		rows.add(shortPath(parent), reference.Code(byParent[parent]...))
	}
	return rows.table("Below", "Fields")
}
