package main

import (
	"cmp"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/test/reference"
)

func TestReferenceOfCommands(t *testing.T) {
	root := newCommand(process{})
	root.InitDefaultVersionFlag()
	flags := root.LocalFlags()
	for _, k := range keys {
		flags.Lookup(k.name).Hidden = true
	}
	page := "## picketd\n\n" + reference.Prose(root.Long) + reference.Flags(flags) +
		"\nThe flags that set configuration keys are listed in [Configuration](configuration.md).\n"
	for _, c := range root.Commands() {
		if c.IsAvailableCommand() {
			page += reference.Command(c, c.LocalFlags())
		}
	}
	reference.CheckPart(t, "picket.md", 2, page)
}

// exampleKey is a key or a section of configs/picketd.yaml, with the comment above it.
type exampleKey struct {
	name, comment, example string
	section                bool
}

var exampleLine = regexp.MustCompile(`^( *)(#?)(\w+):.*?(?:# such as (.*))?$`)

// readExample returns the first comment of configs/picketd.yaml, and its keys and sections.
func readExample(t *testing.T) (introduction string, list []exampleKey) {
	data, err := os.ReadFile("../../configs/picketd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	comment, section := "", ""
	for line := range strings.SplitSeq(string(data), "\n") {
		match := exampleLine.FindStringSubmatch(line)
		switch {
		case line == "":
			introduction = cmp.Or(introduction, comment)
		case match == nil:
			comment += strings.TrimLeft(line, "# ") + "\n"
			continue
		case comment == "":
			t.Errorf("configs/picketd.yaml has no comment above %s", line)
		case match[2] == "":
			section = match[3]
			list = append(list, exampleKey{name: section, comment: comment, section: true})
		case match[1] == "":
			list = append(list, exampleKey{name: match[3], comment: comment, example: match[4]})
		default:
			list = append(list, exampleKey{name: section + "." + match[3], comment: comment, example: match[4]})
		}
		comment = ""
	}
	return introduction, list
}

// checkReloadable fails the test unless a comment repeats the agent's list of the keys and sections that need no restart.
func checkReloadable(t *testing.T, comment string) {
	source, err := os.ReadFile("../../agent/reload.go")
	list := regexp.MustCompile(`reloadable = \[\]string\{"(.*?)\.?"\}`).FindSubmatch(source)
	if list == nil {
		t.Fatalf("cannot find the variable reloadable in agent/reload.go: %v", err)
	}
	names := regexp.MustCompile(`\.?", "`).Split(string(list[1]), -1)
	last := len(names) - 1
	want := "Changes to " + strings.Join(names[:last], ", ") + " and " + names[last] + " take effect immediately."
	if !strings.Contains(strings.Join(strings.Fields(comment), " "), want) {
		t.Errorf("the first comment of configs/picketd.yaml must say: %s", want)
	}
}

var typeNames = map[reflect.Type]string{
	reflect.TypeFor[string](): "string", reflect.TypeFor[int](): "integer", reflect.TypeFor[bool](): "boolean",
	reflect.TypeFor[time.Duration](): "duration", reflect.TypeFor[[]string](): "list of strings", reflect.TypeFor[map[string]string](): "map of strings",
}

var pagePath = regexp.MustCompile(`docs/(\S+\.md)`)

func commentText(comment string) string {
	return pagePath.ReplaceAllString(reference.Prose(comment), "[$1](../$1)")
}

func describeKey(k key, e exampleKey) string {
	defaults := defaultConfig()
	description, computed, _ := strings.Cut(e.comment, "\nDefault: ")
	value := cmp.Or(reference.Code(k.format(k.get(&defaults))), strings.TrimSuffix(computed, ".\n"), "empty")
	facts := "Type: " + cmp.Or(typeNames[k.kind], "list of mappings") + ". Default: " + value + "."
	if e.example != "" {
		facts += " Example: " + reference.Code(e.example) + "."
	}
	return "\n### " + k.name + "\n\n" + commentText(description) + "\n" + reference.Prose(facts)
}

// The comments of configs/picketd.yaml are the source of the descriptions. TestExample checks that it has every key.
func TestReferenceOfConfiguration(t *testing.T) {
	introduction, list := readExample(t)
	_, rules, _ := strings.Cut(introduction, "\n\n") // the first paragraph explains the comments of the file
	page := "# Configuration (picketd.yaml)\n\n" + reference.Prose("This page lists every key of `"+defaultFile+"`, the configuration file of "+
		"picketd. A name such as `api.listen` means the key `listen` in the section `api`. Without the file, all keys have their defaults. "+
		"Paths must be absolute. Durations have units, such as `1h30m`.\n\n"+strings.ReplaceAll(rules, "this file", "the file"))
	checkReloadable(t, rules)
	topLevel := ""
	for _, e := range list {
		i := slices.IndexFunc(keys, func(k key) bool { return k.name == e.name })
		switch {
		case e.section:
			page += "\n## " + e.name + "\n\n" + commentText(e.comment)
		case i < 0:
			t.Errorf("configs/picketd.yaml has the unknown key %s", e.name)
		case strings.Contains(e.name, "."):
			page += describeKey(keys[i], e)
		default:
			topLevel += describeKey(keys[i], e)
		}
	}
	reference.Check(t, "configuration.md", page+"\n## Top-level keys\n"+topLevel)
}
