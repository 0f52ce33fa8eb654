package checkcmd

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/text/plaintext"
)

// kustomizationNames are the names that kustomize accepts for the file of a directory.
var kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}

// checkKustomization checks the local files of a kustomization and of its bases. kustomize reports the files that cannot be read.
func checkKustomization(dir string, seen sets.Set[string]) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || seen.Has(resolved) {
		return nil
	}
	seen.Insert(resolved)

	fields := map[string]any{}
	for _, name := range kustomizationNames {
		data, err := peekDocuments(filepath.Join(resolved, name))
		if err != nil {
			return err
		}
		_ = yaml.Unmarshal(data, &fields) // kustomize reports it
	}
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		for _, value := range stringsIn(fields[field]) {
			if err := checkListed(resolved, field, value, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkListed checks a string below a top-level field of the kustomization in dir. It may be a path, or an inline document.
func checkListed(dir, field, value string, seen sets.Set[string]) error {
	path := filepath.Join(dir, value)
	switch strings.ToLower(field) {
	case "resources", "bases", "components":
		data, err := peekDocuments(path)
		if err != nil {
			return err
		}
		if err := checkParts(path, string(plaintext.Decode(data)), 1); err != nil {
			return err
		}
		return checkKustomization(path, seen)
	case "patches", "patchesstrategicmerge", "patchesjson6902", "replacements", "generators", "transformers", "validators", "configurations", "crds":
		if err := cli.CheckDocuments(field+" in "+dir, []byte(value)); err != nil {
			return err
		}
		_, err := peekDocuments(path)
		return err
	case "configmapgenerator", "secretgenerator":
		_, file := splitFileSource(value)
		_, err := cli.PeekFile(filepath.Join(dir, file))
		return err
	}
	return nil
}

// peekDocuments is cli.PeekFile for a file of YAML or JSON.
func peekDocuments(path string) ([]byte, error) {
	data, err := cli.PeekFile(path)
	if err != nil {
		return nil, err
	}
	return data, cli.CheckDocuments(path, data)
}

// stringsIn returns the strings of a field that can be paths or inline documents.
func stringsIn(value any) (texts []string) {
	switch value := value.(type) {
	case string:
		return []string{value}
	case []any:
		for _, item := range value {
			texts = append(texts, stringsIn(item)...)
		}
	case map[string]any:
		for _, key := range []string{"path", "patch", "files", "envs", "env"} {
			texts = append(texts, stringsIn(value[key])...)
		}
	}
	return texts
}
