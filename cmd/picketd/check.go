package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/manifest"
)

// runCheck reads the configuration and the manifests as the agent would. It prints one line on stderr for each error and warning or, if
// there is no error, a summary on stdout. With asJSON it prints all of that as JSON on stdout.
func runCheck(s *configSource, asJSON bool, stdout, stderr io.Writer) error {
	c := checkResult{out: stderr, Errors: []string{}, Warnings: []string{}}
	if asJSON {
		c.out = io.Discard
	}
	c.checkConfig(s)
	c.OK = len(c.Errors) == 0
	if asJSON {
		print := json.NewEncoder(stdout)
		print.SetIndent("", "    ")
		print.SetEscapeHTML(false)
		if err := print.Encode(c); err != nil {
			return err
		}
	}
	switch {
	case !c.OK:
		return errReported
	case !asJSON:
		fmt.Fprintf(stdout, "ok: %s; %s\n", oneLine(strings.Join(c.Summary, "; ")), pluralize(len(c.Warnings), "warning"))
	}
	return nil
}

type checkResult struct {
	out      io.Writer
	OK       bool     `json:"ok"`
	Errors   []string `json:"errors"`
	Warnings []string `json:"warnings"`
	Summary  []string `json:"summary"`
}

func (c *checkResult) addError(text string) {
	c.Errors = append(c.Errors, oneLine(text))
	fmt.Fprintln(c.out, oneLine(text))
}

func (c *checkResult) addWarning(text string) {
	c.Warnings = append(c.Warnings, oneLine(text))
	fmt.Fprintln(c.out, oneLine(text))
}

func (c *checkResult) addSummary(format string, args ...any) {
	c.Summary = append(c.Summary, fmt.Sprintf(format, args...))
}

func (c *checkResult) checkConfig(s *configSource) {
	file, err := s.read()
	if err != nil {
		c.addError(err.Error())
		return
	}
	l := s.resolve(file)
	manifests := true
	for _, p := range l.problems {
		c.addError(p.String())
		manifests = manifests && p.key != "manifests"
	}
	for _, text := range l.warnings {
		c.addWarning("warning: " + text)
	}
	for _, check := range []func() error{
		l.config.CheckCertificates, l.config.CheckGossipKeys, l.config.CheckWebConfig, l.config.CheckDashboard, l.config.CheckStateKey,
		l.config.CheckProxies,
	} {
		if err := check(); err != nil {
			c.addError(err.Error())
		}
	}
	if file.path != "" && len(bytes.TrimSpace(file.data)) == 0 {
		c.addWarning("warning: " + file.path + " is empty: a running picketd keeps its previous configuration until you restart or reload it")
	}
	for _, text := range l.config.MissingAddresses() {
		c.addWarning("warning: " + text)
	}
	if err := l.config.CheckNetwork(); err != nil {
		c.addWarning("warning: " + err.Error())
	}
	if file.path == "" {
		c.addSummary("no configuration file, node %s", l.config.Node.Name)
	} else {
		c.addSummary("%s, node %s", file.path, l.config.Node.Name)
	}
	if len(c.Errors) == 0 {
		c.checkImageSources(l.config)
		c.checkContainerd(l.config)
	}
	if manifests {
		c.checkManifests(l.config.Manifests, l.config.ManifestsRecursive)
	}
}

// checkImageSources adds to the summary which mirrors and logins the agent uses. Their problems are warnings, because the agent reads the files
// for each pull.
func (c *checkResult) checkImageSources(config agent.Config) {
	inUse, problems := config.ImageSources()
	c.Summary = append(c.Summary, inUse...)
	for _, err := range problems {
		c.addWarning("warning: " + err.Error())
	}
}

// checkContainerd adds to the summary which proxy and which snapshotter the agent uses.
func (c *checkResult) checkContainerd(config agent.Config) {
	if proxy := config.Proxy(); proxy != "" {
		c.addSummary("%s", proxy)
	}
	snapshotter, err := config.Snapshotter()
	if err != nil {
		c.addError(err.Error())
	} else if snapshotter != "" {
		c.addSummary("containerd snapshotter %s", snapshotter)
	}
}

// checkManifests checks the manifests directory. If it does not exist, that is no error: the agent waits for it.
func (c *checkResult) checkManifests(dir string, recursive bool) {
	files, ignored, err := manifest.CheckTree(dir, recursive)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		c.addSummary("no manifests directory %s", dir)
		return
	case err != nil:
		c.addError(err.Error())
		return
	}
	for _, e := range ignored {
		c.addWarning(manifest.Error{Source: e.Source, Text: "warning: " + e.Text}.Error())
	}
	objects := 0
	for _, f := range files {
		objects += len(f.File.Objects)
		c.checkManifest(f)
	}
	c.addSummary("%s with %s in %s", pluralize(len(files), "manifest"), pluralize(objects, "object"), dir)
}

func (c *checkResult) checkManifest(f manifest.CheckedFile) {
	for _, e := range f.Errors {
		c.addError(e.Error())
	}
	for _, object := range f.File.Objects {
		if ref := manifest.RefOf(object); ref.Kind == manifest.KindNode {
			c.addError(manifest.Error{Source: f.Path, Ref: ref, Text: "a manifest cannot define a Node: use picketd.yaml on that host, or picket label and picket taint"}.Error())
		}
	}
	for _, w := range f.File.Warnings {
		c.addWarning(manifest.Error{Source: f.Path, Line: w.Line, Ref: w.Ref, Field: w.Field, Text: "warning: " + w.Text}.Error())
	}
	for _, s := range f.File.Skipped {
		c.addWarning(manifest.Error{Source: f.Path, Line: s.Line, Text: fmt.Sprintf("warning: %s %s is ignored: %s", s.Kind, s.Name, s.Hint())}.Error())
	}
}
