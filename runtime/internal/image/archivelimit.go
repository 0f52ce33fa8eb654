package image

import (
	"archive/tar"
	"fmt"
	"io"
	"path"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// limitArchive returns a reader of a tar stream that fails at a manifest.json above the limit of manifests. containerd's importer decodes
// that file in this process, and 20 MiB of it can take a gigabyte. All other documents are read from the content store, which has its own
// limit. Call done after the last read.
func limitArchive(stream io.Reader) (limited io.Reader, done func()) {
	copied, copies := io.Pipe()
	go func() {
		for files := tar.NewReader(copied); ; {
			header, err := files.Next()
			if err != nil {
				_, _ = io.Copy(io.Discard, copied) // the importer reports a damaged archive
				return
			}
			if name := path.Clean(header.Name); (name == "manifest.json" || name == "oci-layout") && header.Size > containerd.ManifestLimit {
				copied.CloseWithError(fmt.Errorf("its %s has %d bytes, and the limit is %d: save fewer images in one archive", name, header.Size, containerd.ManifestLimit))
				return
			}
		}
	}()
	return io.TeeReader(stream, copies), func() { _ = copies.Close() }
}
