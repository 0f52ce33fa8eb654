package convert

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/text/plaintext"
)

// The names that docker compose looks for in a directory, in its order.
var (
	defaultNames  = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	overrideNames = []string{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"}
)

// IsProject reports whether the arguments of -f are a compose project: its directory, or its files. It returns an error if they are a
// project together with something else.
func IsProject(paths []string) (bool, error) {
	i := slices.IndexFunc(paths, isCompose)
	if i < 0 {
		return false, nil
	}
	for _, other := range slices.Delete(slices.Clone(paths), i, i+1) {
		if isDirectory(paths[i]) || !canOverride(other, paths[i]) {
			return true, fmt.Errorf("%s is a compose project, and %s is not a part of it. Run one command for each", paths[i], other)
		}
	}
	return true, nil
}

var (
	composeKey = regexp.MustCompile(`(?m)^(services|include):`)
	nameKey    = regexp.MustCompile(`(?m)^name: \S+`)
)

func isCompose(path string) bool {
	if isDirectory(path) {
		main := firstIn(path, defaultNames)
		return main != "" && !isManifestFile(main)
	}
	data, err := readRegular(path, maxComposeBytes)
	if err != nil {
		return slices.Contains(defaultNames, filepath.Base(path)) && !isManifestFile(path)
	}
	text := plaintext.Decode(data)
	if !bytes.Contains(text, []byte("services")) && !bytes.Contains(text, []byte("include")) {
		return false
	}
	checked := manifest.Check(path, data)
	return slices.ContainsFunc(checked.Errors, isComposeDocument) || (!hasManifests(checked) && composeKey.Match(text))
}

// isManifestFile reports whether a file has objects of Kubernetes, valid or not, and no compose document.
func isManifestFile(path string) bool {
	checked := manifest.CheckFile(path)
	hasKind := slices.ContainsFunc(checked.Errors, func(e manifest.Error) bool { return e.Ref.Kind != "" })
	return (hasManifests(checked) || hasKind) && !slices.ContainsFunc(checked.Errors, isComposeDocument)
}

// isComposeDocument recognizes how package manifest rejects a compose file.
func isComposeDocument(e manifest.Error) bool { return e.Field == "services" && e.Ref.Kind == "" }

// canOverride reports whether a file can be merged into a compose file. A default file name or another project name begins a project of
// its own.
func canOverride(path, first string) bool {
	data, err := readRegular(path, maxComposeBytes)
	if err != nil || slices.Contains(defaultNames, filepath.Base(path)) {
		return false
	}
	firstData, _ := readRegular(first, maxComposeBytes) // the conversion reports an error
	name, firstName := nameKey.Find(data), nameKey.Find(firstData)
	isRenamed := name != nil && firstName != nil && !bytes.Equal(name, firstName)
	return !isRenamed && !hasManifests(manifest.Check(path, data))
}

func hasManifests(file manifest.CheckedFile) bool {
	return len(file.File.Objects)+len(file.File.Skipped) > 0
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func sameFile(a, b string) bool {
	one, oneErr := os.Stat(a)
	other, otherErr := os.Stat(b)
	return oneErr == nil && otherErr == nil && os.SameFile(one, other)
}

// firstIn returns the path of the first of these files that a directory has, or "".
func firstIn(dir string, names []string) string {
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

// filesIn returns the files that docker compose reads in a directory. listed is the value of COMPOSE_FILE.
func filesIn(dir, listed, separator string) (files []string, err error) {
	if listed != "" {
		for name := range strings.SplitSeq(listed, separator) {
			files = append(files, pathIn(dir, name))
		}
		return files, nil
	}
	main := firstIn(dir, defaultNames)
	if main == "" {
		return nil, fmt.Errorf("%s has no compose file: it needs one of %s", dir, strings.Join(defaultNames, ", "))
	}
	if override := firstIn(dir, overrideNames); override != "" {
		return []string{main, override}, nil
	}
	return []string{main}, nil
}

// manifestsIn returns the names of the manifest files in a directory.
func manifestsIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // it was read before
	for _, entry := range entries {
		if !slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(entry.Name())) {
			continue
		}
		data, err := readRegular(filepath.Join(dir, entry.Name()), maxComposeBytes)
		if err == nil && len(manifest.Check("", data).File.Objects) > 0 {
			names = append(names, entry.Name())
		}
	}
	return names
}

// overrideOf returns the override file beside a compose file, or "".
func overrideOf(file string) string {
	name := filepath.Base(file)
	if slices.Contains(defaultNames, name) {
		return firstIn(filepath.Dir(file), overrideNames)
	}
	stem := strings.TrimSuffix(name, filepath.Ext(name))
	return firstIn(filepath.Dir(file), []string{stem + ".override.yaml", stem + ".override.yml"})
}

// pathIn resolves a path that is relative to a directory.
func pathIn(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}
