package checkcmd

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/spec/yamltext"
)

// separator matches the lines at which kubectl and kustomize split a file, and the directives before such a line.
var separator = regexp.MustCompile(`(?m)^(---|%YAML |%TAG )[^\r\n]*`)

// checkParts returns an error if a part of text has more than the one document that kubectl and kustomize read of it. The text begins in
// the given line of its source.
func checkParts(source, text string, line int) error {
	for _, part := range separator.Split(text, -1) {
		if yamltext.ContinuesAfterDocument([]byte(part)) {
			return manifest.Error{Source: source, Line: line, Text: yamltext.ExplainLoss([]byte(part))}
		}
		line += strings.Count(part, "\n")
	}
	return nil
}

// checkStream checks a manifest of -f. Unlike kustomize, kubectl reads all JSON objects at the beginning.
func checkStream(source string, data []byte) error {
	text := manifest.PlainText(data)
	decoder, endOfJSON := json.NewDecoder(bytes.NewReader(text)), 0
	for decoder.Decode(new(struct{})) == nil {
		endOfJSON = int(decoder.InputOffset())
	}
	return checkParts(source, string(text[endOfJSON:]), 1+bytes.Count(text[:endOfJSON], []byte("\n")))
}

// kustomizationNames are the names that kustomize accepts for the file of a directory.
var kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}

// checkKustomization checks the local resources of a kustomization and of its bases. kustomize reports the files that cannot be read.
func checkKustomization(dir string, seen sets.Set[string]) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || seen.Has(resolved) {
		return nil
	}
	seen.Insert(resolved)
	var listed struct{ Resources, Bases, Components []string }
	for _, name := range kustomizationNames {
		_ = yaml.Unmarshal(readRegular(filepath.Join(resolved, name)), &listed)
	}
	for _, name := range slices.Concat(listed.Resources, listed.Bases, listed.Components) {
		path := filepath.Join(resolved, name)
		if err := checkParts(path, string(manifest.PlainText(readRegular(path))), 1); err != nil {
			return err
		}
		if err := checkKustomization(path, seen); err != nil {
			return err
		}
	}
	return nil
}

// readRegular returns nil unless path is a regular file that can be read.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	data, _ := os.ReadFile(path)
	return data
}
