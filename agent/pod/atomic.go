package pod

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// payloadFile is one file of a configMap, secret, downwardAPI or projected volume.
type payloadFile struct {
	data []byte
	mode os.FileMode
	// uid is the owner of the file; nil: root.
	uid *int64
}

// payload is the content of such a volume by path, relative to the volume.
type payload map[string]payloadFile

// The volume has the kubelet's layout: users see links into ..data, which is a link to the directory of the current content.
//
//	key -> ..data/key
//	..data -> ..2026_01_02_15_04_05.123456
//
// Renaming a new ..data over the old one changes all files at once. A directory that has a mount point is a real one, and has links for its
// files: the kernel would detach a mount in the content when that is replaced.
const (
	dataLink    = "..data"
	newDataLink = "..data_tmp"
	stampLayout = "..2006_01_02_15_04_05."
)

// hasPayload reports whether writePayload has filled dir.
func hasPayload(dir string) bool {
	_, err := os.Readlink(filepath.Join(dir, dataLink))
	return err == nil
}

// writePayload atomically updates dir to want and reports whether it changed. own is applied to the new content before it is visible.
func writePayload(dir string, want payload, own func(dir string) error) (changed bool, err error) {
	old, err := os.Readlink(filepath.Join(dir, dataLink))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("cannot read the volume's current content: %w", err)
	}
	if old != "" && sameContent(filepath.Join(dir, old), want) {
		return false, linkNames(dir, "")
	}
	fresh, err := os.MkdirTemp(dir, time.Now().UTC().Format(stampLayout))
	if err != nil {
		return false, fmt.Errorf("cannot create the volume's new content: %w", err)
	}
	err = writeFiles(fresh, want)
	if err == nil {
		err = own(fresh)
	}
	if err == nil {
		err = swapData(dir, filepath.Base(fresh))
	}
	if err != nil {
		return false, errors.Join(err, os.RemoveAll(fresh))
	}
	if err := linkNames(dir, ""); err != nil {
		return true, err
	}
	return true, removeStale(dir, filepath.Base(fresh))
}

// sameContent reports whether dir holds want and nothing else. A file that cannot be read counts as different.
func sameContent(dir string, want payload) bool {
	seen := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		if file, ok := want[name]; !ok || !hasContent(path, file.data) {
			return errDiffers
		}
		seen++
		return nil
	})
	return err == nil && seen == len(want)
}

var errDiffers = errors.New("content differs")

func writeFiles(dir string, want payload) error {
	if err := os.Chmod(dir, 0o755); err != nil {
		return fmt.Errorf("cannot set the permissions of the volume's content: %w", err)
	}
	for name, file := range want {
		if !filepath.IsLocal(name) {
			return fmt.Errorf("file %q would be outside of its volume", name)
		}
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return fmt.Errorf("cannot create the directory for %q: %w", name, err)
		}
		if err := os.WriteFile(path, file.data, file.mode); err != nil {
			return fmt.Errorf("cannot write %q: %w", name, err)
		}
		// WriteFile obeys the umask.
		if err := os.Chmod(path, file.mode); err != nil {
			return fmt.Errorf("cannot set the mode of %q: %w", name, err)
		}
		if file.uid == nil {
			continue
		}
		if err := os.Lchown(path, int(*file.uid), -1); err != nil {
			return fmt.Errorf("cannot set the owner of %q: %w", name, err)
		}
	}
	return nil
}

func swapData(dir, fresh string) error {
	link := filepath.Join(dir, newDataLink)
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot remove an unfinished update: %w", err)
	}
	if err := os.Symlink(fresh, link); err != nil {
		return fmt.Errorf("cannot link the volume's new content: %w", err)
	}
	if err := os.Rename(link, filepath.Join(dir, dataLink)); err != nil {
		return fmt.Errorf("cannot swap the volume's content: %w", err)
	}
	return nil
}

// linkNames creates the links that users see in a directory of the volume.
func linkNames(dir, sub string) error {
	entries, err := os.ReadDir(filepath.Join(dir, dataLink, sub))
	if err != nil {
		return fmt.Errorf("cannot list the volume's content: %w", err)
	}
	for _, e := range entries {
		name := filepath.Join(sub, e.Name())
		path := filepath.Join(dir, name)
		switch info, missing := os.Lstat(path); {
		case missing != nil:
			err = os.Symlink(strings.Repeat("../", strings.Count(name, "/"))+filepath.Join(dataLink, name), path)
		case info.IsDir() && e.IsDir():
			err = linkNames(dir, name)
		case info.Mode().IsRegular() && !e.IsDir(): // a mount point of one container, and a file for the others
			err = copyInPlace(filepath.Join(dir, dataLink, name), path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("cannot link %q: %w", name, err)
		}
	}
	return nil
}

// copyInPlace gives an existing file the content, owner and mode of another.
func copyInPlace(from, to string) error {
	var stat unix.Stat_t
	data, err := os.ReadFile(from)
	if err = cmp.Or(err, unix.Stat(from, &stat)); err == nil && !hasContent(to, data) {
		err = os.WriteFile(to, data, 0)
	}
	if err != nil {
		return err
	}
	return cmp.Or(os.Chown(to, int(stat.Uid), int(stat.Gid)), unix.Chmod(to, stat.Mode&^unix.S_IFMT))
}

// removeStale removes links to files that no longer exist, and every content directory but the current one. Mount points stay.
func removeStale(dir, current string) error {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == dataLink {
			return err
		}
		path, internal := filepath.Join(dir, name), strings.HasPrefix(name, "..")
		switch _, gone := os.Stat(filepath.Join(dir, dataLink, name)); {
		case name == current:
		case internal, gone != nil && e.Type() == fs.ModeSymlink:
			err = os.RemoveAll(path)
		case gone != nil && e.Type().IsRegular():
			err = os.Truncate(path, 0)
		}
		if err == nil && internal && e.IsDir() {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot remove the volume's old content: %w", err)
	}
	return nil
}
