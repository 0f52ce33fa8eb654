package state

import "os"

// FileExists reports whether a path can be accessed.
func FileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
