package reference

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const reasonsDir = "../../internal/protocol/reasons"

// The labels in the comment of a reason that has an entry. The documentation of package reasons describes them.
const (
	placesLabel    = "Appears as"
	causeLabel     = "Cause"
	fixLabel       = "Fix"
	sharedFixLabel = "Shares the fix of"
)

// reasonFile is a file of package reasons, and a section of the page.
type reasonFile struct {
	name    string
	columns []string // nil unless the section is a table
}

// reasonFiles has the order of the page.
var reasonFiles = []reasonFile{
	{name: "readiness.go"},
	{name: "connections.go"},
	{name: "configuration.go"},
	{name: "certificates.go"},
	{name: "resources.go"},
	{name: "state.go"},
	{name: "images.go"},
	{name: "pods.go"},
	{name: "rollouts.go"},
	{name: "jobs.go"},
	{name: "taints.go"},
	{name: "waiting.go", columns: []string{"Reason", "The host waits for", "If it lasts"}},
	{name: "normalstates.go", columns: []string{"Name", "Meaning"}},
	{name: "normalevents.go", columns: []string{"Reason", "Meaning"}},
}

func (f reasonFile) isTable() bool { return f.columns != nil }

func (f reasonFile) labels() []string {
	if f.isTable() {
		return f.columns[1:]
	}
	return []string{placesLabel, causeLabel, fixLabel, sharedFixLabel}
}

// reasonSection is the content of a reasonFile.
type reasonSection struct {
	reasonFile
	heading      string
	introduction string
	entries      []reasonEntry
}

// reasonEntry is the comment of a constant.
type reasonEntry struct {
	names  []string          // more than one only in a row of a table
	fields map[string]string // by label
}

func (e reasonEntry) name() string { return e.names[0] }

func readSections(t *testing.T) (sections []reasonSection) {
	for _, file := range reasonFiles {
		sections = append(sections, readSection(t, file))
	}
	return sections
}

func readSection(t *testing.T, file reasonFile) reasonSection {
	block := readConstBlock(t, file.name)
	heading, introduction, _ := strings.Cut(block.Doc.Text(), "\n")
	section := reasonSection{
		reasonFile:   file,
		heading:      strings.TrimSuffix(heading, "."),
		introduction: strings.TrimSpace(introduction),
	}

	for _, spec := range block.Specs {
		constant := spec.(*ast.ValueSpec)
		name := literalOf(t, constant)

		switch {
		case constant.Doc != nil:
			fields := readFields(t, name, constant.Doc.Text(), file.labels())
			section.entries = append(section.entries, reasonEntry{names: []string{name}, fields: fields})
		case len(section.entries) == 0:
			t.Fatalf("%s needs a comment", name)
		case file.isTable():
			row := &section.entries[len(section.entries)-1]
			row.names = append(row.names, name)
		}
	}
	return section
}

func readConstBlock(t *testing.T, name string) *ast.GenDecl {
	path := filepath.Join(reasonsDir, name)
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	if len(file.Decls) != 1 {
		t.Fatalf("%s must have exactly one declaration", path)
	}
	block, ok := file.Decls[0].(*ast.GenDecl)
	if !ok || block.Tok != token.CONST || block.Doc == nil {
		t.Fatalf("%s must have a const block with a comment", path)
	}
	return block
}

func literalOf(t *testing.T, constant *ast.ValueSpec) string {
	literal, ok := constant.Values[0].(*ast.BasicLit)
	if !ok {
		t.Fatalf("the value of reasons.%s must be a literal", constant.Names[0])
	}

	value, err := strconv.Unquote(literal.Value)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

// readFields splits a comment at the lines that begin with a label. A field keeps its line breaks.
func readFields(t *testing.T, name, comment string, labels []string) map[string]string {
	fields := map[string]string{}
	current := ""
	for line := range strings.SplitSeq(strings.TrimSpace(comment), "\n") {
		label, text, _ := strings.Cut(line, ": ")

		switch {
		case slices.Contains(labels, label):
			if fields[label] != "" {
				t.Errorf("the comment of %s has %q twice", name, label)
			}
			current = label
			fields[current] = text
		case current == "":
			t.Fatalf("the comment of %s must begin with one of the labels %q", name, labels)
		default:
			fields[current] += "\n" + line
		}
	}
	return fields
}

func TestEveryFileOfReasonsIsASection(t *testing.T) {
	known := []string{"doc.go", "details.go"}
	for _, file := range reasonFiles {
		known = append(known, file.name)
	}

	paths, err := filepath.Glob(filepath.Join(reasonsDir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		if !slices.Contains(known, filepath.Base(path)) && !strings.HasSuffix(path, "_test.go") {
			t.Errorf("%s needs a row in reasonFiles", path)
		}
	}
}
