package manifest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// fileStamp changes whenever a file's content may have changed.
type fileStamp struct {
	device, inode uint64
	size          int64
	mtime, ctime  int64 // in nanoseconds since 1970
}

func (s fileStamp) modTime() time.Time { return time.Unix(0, s.mtime) }

// statManifest follows links and accepts only regular files, because opening a FIFO or a device may block for ever.
func statManifest(path string) (fileStamp, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		if target, linkErr := os.Readlink(path); linkErr == nil {
			return fileStamp{}, fmt.Errorf("is a link to %s, which does not exist", printable(target))
		}
	}
	if err != nil {
		return fileStamp{}, withoutPath(err)
	}
	return stampOf(info), checkRegularFile(info)
}

func checkRegularFile(info fs.FileInfo) error {
	switch {
	case info.IsDir():
		return errors.New("is a directory, not a manifest")
	case !info.Mode().IsRegular():
		return fmt.Errorf("is not a regular file (type %s)", info.Mode().Type())
	case info.Size() > maxSource:
		return tooLarge("the file", int(info.Size()), maxSource)
	}
	return nil
}

// errChanging means that the file is being written at this moment.
var errChanging = errors.New("changed while it was being read")

// maxWriterPause is the longest pause between writes for which an open file still counts as being written.
const maxWriterPause = 10 * time.Second

// isBeingWritten reports whether a process has the file open for writing and has written recently. A partial manifest may be valid.
func isBeingWritten(f *os.File, s fileStamp) bool {
	if age := time.Since(s.modTime()); age < 0 || age > maxWriterPause {
		return false
	}
	return hasWriter(f)
}

// readManifest reads a file that statManifest has checked. O_NONBLOCK guards against a file that has since been replaced by a FIFO.
func readManifest(path string, want fileStamp) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer func() { _ = f.Close() }() // the file was only read, so an error loses nothing
	if info, err := f.Stat(); err != nil || stampOf(info) != want || isBeingWritten(f, want) {
		return nil, errChanging
	}
	data, err := io.ReadAll(io.LimitReader(f, maxSource+1))
	if err != nil {
		return nil, withoutPath(err)
	}
	if info, err := f.Stat(); err != nil || stampOf(info) != want {
		return nil, errChanging
	}
	return data, nil
}

// withoutPath strips the path from an error, because the caller's message already includes it.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot be read: %w", pathErr.Err)
	}
	return err
}

// CheckedFile is the content of one file, and its errors.
type CheckedFile struct {
	Path   string
	Hash   [sha256.Size]byte // of its bytes; zero when it cannot be read
	File   File
	Errors Errors
}

// CheckTree reads all manifests of a directory as Directory does, but applies nothing. It also reports objects that two files define.
// ignored lists the files and subdirectories with manifests that would not be applied. err is about the directory itself.
func CheckTree(dir string, recursive bool) (checked []CheckedFile, ignored Errors, err error) {
	found, err := listManifests(dir, recursive)
	if err != nil {
		return nil, nil, fmt.Errorf("manifests directory %s: %w", printable(dir), withoutPath(err))
	}
	checked = make([]CheckedFile, len(found.files))
	for i, path := range found.files {
		checked[i] = CheckFile(path)
		checked[i].Errors = append(checked[i].Errors, jobFileErrors(path, checked[i].File)...)
	}
	for i, errs := range Duplicates(checked) {
		checked[i].Errors = append(checked[i].Errors, errs...)
	}
	return checked, found.ignored, nil
}

// Duplicates returns, for each file, errors about the objects that an earlier file defines too.
func Duplicates(files []CheckedFile) []Errors {
	found := make([]Errors, len(files))
	owner := map[Ref]string{}
	for i, f := range files {
		for _, obj := range f.File.Objects {
			ref := RefOf(obj)
			if first, ok := owner[ref]; ok && first != f.Path && ref.Name != "" { // a Job may have a generateName instead
				found[i] = append(found[i], Error{Source: f.Path, Ref: ref, Text: "is also defined in " + relativeTo(f.Path, first) + "; remove one of the definitions"})
			} else {
				owner[ref] = f.Path
			}
		}
	}
	return found
}

// relativeTo returns the path of another file as seen from the directory of a file, for messages.
func relativeTo(path, other string) string {
	if relative, err := filepath.Rel(filepath.Dir(path), other); err == nil {
		other = relative
	}
	return printable(other)
}

// CheckFile reads one file as Directory does.
func CheckFile(path string) CheckedFile {
	was, err := statManifest(path)
	if err != nil {
		return CheckedFile{Path: path, Errors: Errors{{Source: path, Text: err.Error()}}}
	}
	data, err := readManifest(path, was)
	if err != nil {
		return CheckedFile{Path: path, Errors: Errors{{Source: path, Text: err.Error()}}}
	}
	return Check(path, data)
}

// Check decodes and validates a manifest that does not come from a file.
func Check(source string, data []byte) CheckedFile {
	file, err := Decode(source, data)
	return CheckedFile{Path: source, Hash: sha256.Sum256(data), File: file, Errors: toErrors(source, err)}
}

// toErrors converts any error about a file to Errors.
func toErrors(source string, err error) Errors {
	var errs Errors
	if err == nil || errors.As(err, &errs) {
		return errs
	}
	return Errors{{Source: source, Text: err.Error()}}
}
