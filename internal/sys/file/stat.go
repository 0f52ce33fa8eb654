package file

import "os"

// Unchanged reports whether two results of os.Stat show the same version of a file. nil stands for a missing file.
func Unchanged(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && a.Mode() == b.Mode()
}

// Exists reports whether a path can be accessed.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
