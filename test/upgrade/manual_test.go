//go:build upgrade

package upgrade

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

// Users copy the commands of a manual into their scripts. So whatever works of them with their own release must work with this source. The
// manual is that of the newest release, and in a soak test also that of the release before.
func TestManual(t *testing.T) {
	all, count := releases(t), 1
	if longtest.Soak() {
		count = 2
	}
	this := thisSource(t)
	t.Parallel()
	for _, old := range all[len(all)-count:] {
		t.Run(old.name, func(t *testing.T) {
			old, m := old.built(t), readManual(t, old.name)
			t.Run("parse", func(t *testing.T) { m.checkParsing(t, old, this) })
			t.Run("run", func(t *testing.T) { m.checkRuns(t, old, this) })
		})
	}
}

// manual has the commands of a release's pages.
type manual struct {
	tree     string // the source of the release
	commands []printedCommand
}

// printedCommand is a command line of a page.
type printedCommand struct {
	page, heading, line string
	isInBlock           bool // and not in a sentence
}

func (c printedCommand) String() string { return c.page + ", " + c.heading + ": " + c.line }

func readManual(t *testing.T, release string) manual {
	t.Helper()
	m, pages := manual{tree: t.TempDir()}, []string{"README.md", "SECURITY.md"}
	labtest.Extract(t, release, m.tree)
	err := fs.WalkDir(os.DirFS(m.tree), "docs", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".md") && !strings.HasPrefix(name, "docs/design/") {
			pages = append(pages, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		m.readPage(t, page)
	}
	return m
}

func (m *manual) readPage(t *testing.T, page string) {
	t.Helper()
	sections, err := recipes.ReadPage(filepath.Join(m.tree, page))
	if err != nil {
		t.Fatal(err)
	}
	for _, section := range sections {
		continued := ""
		for i, line := range section.Commands {
			if start, ok := strings.CutSuffix(line, `\`); ok {
				continued += start
				continue
			}
			m.commands = append(m.commands, printedCommand{page, section.Heading, continued + line, !slices.Contains(section.Inline, i)})
			continued = ""
		}
	}
}

var (
	shellToken = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|[^\s'"|&;<>()])+|[|&;<>()]+`)
	unquote    = strings.NewReplacer(`'`, "", `"`, "")
)

// stages returns the words of each command of a line, without redirections and the comment. The words keep their quotes.
func (c printedCommand) stages() [][]string {
	stages, isRedirected := [][]string{nil}, false
	for _, token := range shellToken.FindAllString(c.line, -1) {
		switch last := len(stages) - 1; {
		case token[0] == '#':
			return stages
		case token[0] == '<', token[0] == '>':
			isRedirected = true
		case strings.ContainsAny(token[:1], "|&;()"):
			stages = append(stages, nil)
		case isRedirected:
			isRedirected = false
		default:
			stages[last] = append(stages[last], token)
		}
	}
	return stages
}
