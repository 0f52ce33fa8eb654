package manifest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// maxFiles bounds the manifests of a directory, including its subdirectories.
	maxFiles = 10000
	// maxDirectories bounds the subdirectories that are searched.
	maxDirectories = 1000
)

// listing is the content of a manifests directory. Hidden files and directories, and editors' temporary files, are left out.
type listing struct {
	files []string // the manifests to apply, sorted
	// directories are the subdirectories that were searched.
	directories []string
	// ignored has one error for each file or subdirectory with manifests that are not in files.
	ignored Errors
	// incomplete is set if a subdirectory that may have manifests to apply could not be searched.
	incomplete bool

	recursive bool
	visited   []fs.FileInfo // so that links cannot form a cycle
}

// listManifests lists *.yaml, *.yml and *.json of a directory and, if recursive, of its subdirectories. The error is about the directory
// itself.
func listManifests(dir string, recursive bool) (*listing, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	l := &listing{recursive: recursive, visited: []fs.FileInfo{info}}
	if err := l.addDirectory(dir, recursive); err != nil {
		return nil, err
	}
	if len(l.files) > maxFiles {
		return nil, fmt.Errorf("has %d manifests, but the limit is %d", len(l.files), maxFiles)
	}
	slices.Sort(l.files)
	return l, nil
}

// addDirectory adds the content of a directory. The manifests of its subdirectories are added if descend is set, else reported.
func (l *listing) addDirectory(dir string, descend bool) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name, path := entry.Name(), filepath.Join(dir, entry.Name())
		if strings.HasPrefix(name, ".") || strings.HasPrefix(name, "#") {
			continue
		}
		switch info := directoryInfo(path, entry); {
		case info != nil:
			l.addSubdirectory(path, info, descend)
		case isManifestName(name):
			l.files = append(l.files, path)
		case isManifestName(strings.TrimSuffix(strings.ToLower(name), ".txt")):
			l.ignore(path, "is not applied: the file name of a manifest must end in .yaml, .yml or .json (lowercase)")
		}
	}
	return nil
}

// addSubdirectory adds the manifests of a subdirectory or, unless descend is set, one error for all of them.
func (l *listing) addSubdirectory(path string, info fs.FileInfo, descend bool) {
	if len(l.directories) > maxDirectories || slices.ContainsFunc(l.visited, func(v fs.FileInfo) bool { return os.SameFile(v, info) }) {
		return
	}
	l.visited = append(l.visited, info)
	l.directories = append(l.directories, path)
	if len(l.directories) > maxDirectories {
		l.ignore(path, fmt.Sprintf("is not searched for manifests, and neither are the remaining directories: there are more than %d subdirectories", maxDirectories))
		l.incomplete = l.recursive
		return
	}
	files := len(l.files)
	switch err := l.addDirectory(path, true); {
	case err != nil:
		l.ignore(path, withoutPath(err).Error())
		l.incomplete = l.recursive
	case !descend && len(l.files) > files:
		l.ignore(path, fmt.Sprintf("has manifests that are not applied, such as %s: set manifestsRecursive: true in picketd.yaml, or move the "+
			"directory elsewhere", relativeTo(path, l.files[files])))
		l.files = l.files[:files]
	}
}

func (l *listing) ignore(path, text string) {
	l.ignored = append(l.ignored, Error{Source: path, Text: text})
}

// directoryInfo returns nil unless an entry is a directory or a link to one.
func directoryInfo(path string, entry fs.DirEntry) fs.FileInfo {
	if entry.Type().IsRegular() {
		return nil
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return info
	}
	return nil
}

func isManifestName(name string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(name))
}

// identityOf returns the part of a stamp that stays the same when a directory's content changes. Only Linux has one.
func identityOf(info fs.FileInfo) fileStamp {
	s := stampOf(info)
	return fileStamp{device: s.device, inode: s.inode}
}
