package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/russross/blackfriday/v2"
)

var repository = os.DirFS("../..")

// walk calls visit with the path and the content of each file below dir that has one of the extensions.
func walk(t *testing.T, dir string, extensions []string, visit func(name, text string)) {
	t.Helper()
	err := fs.WalkDir(repository, dir, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name()[0] == '.' || slices.Contains([]string{"bin", "dist", "node_modules", "testdata"}, d.Name())):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(extensions, path.Ext(name)):
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		visit(name, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

type page struct {
	text    string
	links   []string // also of pictures
	anchors map[string]bool
}

// readPages returns all Markdown files by their path in the repository.
func readPages(t *testing.T) map[string]*page {
	t.Helper()
	pages := map[string]*page{}
	walk(t, ".", []string{".md"}, func(name, text string) { pages[name] = parsePage(text) })
	return pages
}

var (
	// The parser misreads fenced blocks in lists, so they are removed first.
	fencedBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	htmlLink    = regexp.MustCompile(`\b(?:href|src|srcset)="([^"]+)"`)
	htmlAnchor  = regexp.MustCompile(`\b(?:id|name)="([^"]+)"`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

func parsePage(text string) *page {
	p := &page{text: text, anchors: map[string]bool{}}
	parser := blackfriday.New(blackfriday.WithExtensions(blackfriday.Tables | blackfriday.SpaceHeadings | blackfriday.NoIntraEmphasis))
	parser.Parse([]byte(fencedBlock.ReplaceAllString(text, ""))).Walk(func(n *blackfriday.Node, entering bool) blackfriday.WalkStatus {
		switch {
		case !entering:
		case n.Type == blackfriday.Link || n.Type == blackfriday.Image:
			p.links = append(p.links, string(n.Destination))
		case n.Type == blackfriday.Heading:
			p.addHeading(n)
		case n.Type == blackfriday.HTMLBlock || n.Type == blackfriday.HTMLSpan:
			for _, match := range htmlLink.FindAllSubmatch(n.Literal, -1) {
				p.links = append(p.links, string(match[1]))
			}
			for _, match := range htmlAnchor.FindAllSubmatch(n.Literal, -1) {
				p.anchors[string(match[1])] = true
			}
		}
		return blackfriday.GoToNext
	})
	return p
}

// addHeading adds the anchor that GitHub gives a heading.
func (p *page) addHeading(heading *blackfriday.Node) {
	title := ""
	heading.Walk(func(n *blackfriday.Node, _ bool) blackfriday.WalkStatus {
		title += string(n.Literal)
		return blackfriday.GoToNext
	})
	first := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
	anchor := first
	for i := 1; p.anchors[anchor]; i++ {
		anchor = fmt.Sprintf("%s-%d", first, i)
	}
	p.anchors[anchor] = true
}

func TestParsePage(t *testing.T) {
	p := parsePage("# The `a.b` key (x)\n\n[a](a.md#b) `[no](code.md)` <img src=\"c.png\">\n\n1. Step\n\n   ```sh\n   # [no](fence.md)\n   ```\n\n" +
		"## Twice\n\n| a |\n|---|\n| ![d](d.png) |\n\n## Twice\n")
	if want := []string{"a.md#b", "c.png", "d.png"}; !slices.Equal(p.links, want) {
		t.Errorf("links %q, want %q", p.links, want)
	}
	if len(p.anchors) != 3 || !p.anchors["the-ab-key-x"] || !p.anchors["twice"] || !p.anchors["twice-1"] {
		t.Errorf("anchors %v", p.anchors)
	}
}
