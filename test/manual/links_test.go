package manual

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	index = "docs/README.md"
	// published is the prefix of the links in files that are read outside of the repository.
	published = "https://github.com/picketd/picket/blob/main/"
)

// resolve returns the target of a link on a page as a path in the repository, with its anchor. It returns "" for a link to another site.
func resolve(from, link string) string {
	if target, ok := strings.CutPrefix(link, published); ok {
		return target
	}
	switch {
	case strings.Contains(link, ":"):
		return ""
	case strings.HasPrefix(link, "#"):
		return from + link
	case strings.HasPrefix(link, "/"):
		return link[1:]
	}
	return path.Join(path.Dir(from), link)
}

// checkTarget returns an error if a file or its anchor does not exist.
func checkTarget(pages map[string]*page, target string) error {
	name, anchor, _ := strings.Cut(target, "#")
	if _, err := fs.Stat(repository, name); err != nil {
		return fmt.Errorf("%s does not exist", name)
	}
	if p := pages[name]; anchor != "" && p != nil && !p.anchors[anchor] {
		return fmt.Errorf("%s has no heading #%s", name, anchor)
	}
	return nil
}

func TestLinksResolve(t *testing.T) {
	pages := readPages(t)
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		for _, link := range pages[name].links {
			if target := resolve(name, link); target != "" {
				if err := checkTarget(pages, target); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
}

var manualPath = regexp.MustCompile(`\b(docs/[\w/-]+|SECURITY|CONTRIBUTING|CHANGELOG)\.md(#[\w-]+)?`)

func TestPathsInSourceResolve(t *testing.T) {
	pages := readPages(t)
	extensions := []string{"", ".go", ".html", ".j2", ".js", ".json", ".service", ".sh", ".txt", ".yaml", ".yml"}
	walk(t, ".", extensions, func(name, text string) {
		for _, target := range manualPath.FindAllString(text, -1) {
			if err := checkTarget(pages, target); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestReleasedPathsResolve(t *testing.T) {
	pages := readPages(t)
	released, err := os.ReadFile("testdata/released.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range manualPath.FindAllString(string(released), -1) {
		if err := checkTarget(pages, target); err != nil {
			t.Errorf("a release prints %s, but %v", target, err)
		}
	}
}

func TestEveryPageIsReachable(t *testing.T) {
	pages, reached := readPages(t), map[string]bool{}
	var visit func(name string)
	visit = func(name string) {
		if reached[name] || pages[name] == nil {
			return
		}
		reached[name] = true
		for _, link := range pages[name].links {
			target, _, _ := strings.Cut(resolve(name, link), "#")
			visit(target)
		}
	}
	visit(index)
	if !reached[index] {
		t.Fatalf("%s does not exist", index)
	}
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		if !reached[name] && !strings.HasPrefix(name, "deploy/") { // the README of the Ansible collection is for Ansible Galaxy
			t.Errorf("%s: no chain of links leads here from %s", name, index)
		}
	}
}
