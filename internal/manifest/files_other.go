//go:build !linux

package manifest

import (
	"io/fs"
	"os"
)

// On other systems only the command line reads manifests. It reads each file once, so size and time are enough.

func stampOf(info fs.FileInfo) fileStamp {
	return fileStamp{size: info.Size(), mtime: info.ModTime().UnixNano()}
}

func hasWriter(*os.File) bool { return false }
