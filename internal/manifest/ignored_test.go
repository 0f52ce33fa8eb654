package manifest

import (
	"context"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// chartOutput writes what helm template --output-dir does, and directories that are not meant as manifests.
func chartOutput(t *testing.T, dir string) {
	t.Helper()
	for _, sub := range []string{"chart/templates", ".git", "empty"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	write(t, dir, "chart/templates/a.yaml", cmYAML("a"))
	write(t, dir, ".git/b.yaml", cmYAML("b"))
	write(t, dir, "top.yaml", cmYAML("top"))
	if err := os.Symlink(dir, filepath.Join(dir, "chart", "cycle")); err != nil {
		t.Fatal(err)
	}
}

func TestSubdirectoriesAreReportedAndNotApplied(t *testing.T) {
	d, c, dir := newDirectory(t)
	chartOutput(t, dir)
	expect(t, d, c, "apply top.yaml [top]",
		"report . [has manifests that are not applied, such as chart/templates/a.yaml: set manifestsRecursive: true in picketd.yaml, or move the directory elsewhere]")
	if _, ignored, err := CheckTree(dir, false); err != nil || len(ignored) != 1 || ignored[0].Source != filepath.Join(dir, "chart") {
		t.Errorf("the check finds %v, %v", ignored, err)
	}
	remove(t, dir, "chart/templates/a.yaml")
	expect(t, d, c, "report . []")
}

func TestRecursiveDirectory(t *testing.T) {
	d, c, dir := newDirectory(t)
	d.Recursive = true
	chartOutput(t, dir)
	expect(t, d, c, "apply chart/templates/a.yaml [a]", "apply top.yaml [top]")
	expect(t, d, c)
	if checked, ignored, err := CheckTree(dir, true); err != nil || len(checked) != 2 || len(ignored) != 0 {
		t.Errorf("the check finds %v, %v, %v", checked, ignored, err)
	}
}

func TestSubdirectoriesAreWatched(t *testing.T) {
	d, c, dir := newDirectory(t) // its rescan comes after an hour
	d.Recursive, d.Settle = true, 10*time.Millisecond
	chartOutput(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { d.Run(ctx) })
	defer running.Wait()
	defer cancel()
	<-c.told
	<-c.told
	for _, name := range []string{"b", "c", "d"} {
		write(t, dir, "chart/templates/"+name+".yaml", cmYAML(name))
		select {
		case got := <-c.told:
			if want := "apply chart/templates/" + name + ".yaml [" + name + "]"; got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%s.yaml is not applied", name)
		}
	}
}

func TestMisnamedManifestsAreReported(t *testing.T) {
	d, c, dir := newDirectory(t)
	for _, name := range []string{"a.YAML", "b.yaml.txt", "c.yaml.bak", "d.yaml~", "README.md", "notes.txt"} {
		write(t, dir, name, cmYAML("a"))
	}
	const text = "is not applied: the file name of a manifest must end in .yaml, .yml or .json (lowercase)"
	expect(t, d, c, "report . ["+text+" "+text+"]")
}

func TestConflictingFilesAreNotApplied(t *testing.T) {
	d, c, dir := newDirectory(t)
	const fix = "; neither file is applied until you remove one of the two definitions]"
	write(t, dir, "web.yaml", cmYAML("web")+"data: {version: new}\n")
	write(t, dir, "web_old.yaml", cmYAML("web")+"data: {version: old}\n")
	write(t, dir, "other.yaml", cmYAML("other"))
	expect(t, d, c, "apply other.yaml [other]",
		"report web.yaml [is defined differently in web_old.yaml"+fix, "report web_old.yaml [is defined differently in web.yaml"+fix)
	expect(t, d, c)
	remove(t, dir, "web_old.yaml")
	expect(t, d, c, "apply web.yaml [web]", "report web.yaml []", "report web_old.yaml []")

	write(t, dir, "copy.yaml", cmYAML("web")+"data: {version: old}\n")
	expect(t, d, c, "report copy.yaml [is defined differently in web.yaml"+fix, "report web.yaml [is defined differently in copy.yaml"+fix)
	put(t, dir, "copy.yaml", "# the same object\n"+cmYAML("web")+"data: {version: new}\n")
	expect(t, d, c, "apply copy.yaml [web]", "report copy.yaml []", "report web.yaml []")
}

func TestNoDocumentIsDroppedInSilence(t *testing.T) {
	two := cmYAML("a") + "---\n" + cmYAML("b")
	withCR := func(text string) string { return strings.ReplaceAll(text, "\n", "\r") }
	flow := "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n"
	for name, c := range map[string]struct{ text, fix string }{
		"CR":                       {withCR(two), "LF or CRLF"},
		"CR after a comment":       {withCR("# the first\n" + cmYAML("a")), "LF or CRLF"},
		"one CR":                   {strings.Replace(two, "\n---", "\r---", 1), "LF or CRLF"},
		"NEL":                      {strings.ReplaceAll(two, "\n", "\u0085"), "LF or CRLF"},
		"an indented first object": {"  apiVersion: v1\n  kind: ConfigMap\n  metadata: {name: a}\ndata: {a: b}\n", "indentation"},
		"no separator":             {flow + flow, "a --- line"},
		"CRLF":                     {strings.ReplaceAll(two+"---\n# the end\n", "\n", "\r\n"), ""},
		"one document with CR":     {withCR(cmYAML("a") + "---\n# the end\n"), ""},
	} {
		_, err := Decode("f.yaml", []byte(c.text))
		var errs Errors
		switch {
		case c.fix == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case c.fix != "" && (!errors.As(err, &errs) || !errs[0].Dropped || !strings.Contains(errs[0].Text, c.fix)):
			t.Errorf("%s: the error is %v, want one with %q", name, err, c.fix)
		}
	}
}

func TestFileThatAnEarlierReleaseAppliedInPartIsReported(t *testing.T) {
	d, c, dir := newDirectory(t)
	text := strings.ReplaceAll(cmYAML("a")+"---\n"+cmYAML("b"), "\n", "\r")
	write(t, dir, "a.yaml", text)
	c.applied[filepath.Join(dir, "a.yaml")] = sha256.Sum256([]byte(text))
	d.scan(t.Context())
	if got := c.drain(); len(got) != 1 || !strings.HasPrefix(got[0], "report a.yaml [has lines that end with only CR") {
		t.Errorf("got %q, want a report and nothing applied", got)
	}
}
