package image

import (
	"archive/tar"
	"bytes"
	"io"
	"testing"
)

func TestLimitArchive(t *testing.T) {
	for name, refused := range map[string]bool{"layer.tar": false, "./manifest.json": true} {
		var archive bytes.Buffer
		files := tar.NewWriter(&archive)
		files.WriteHeader(&tar.Header{Name: name, Size: 1 << 20})
		files.Write(make([]byte, 1<<20))
		files.Close()
		limited, done := limitArchive(bytes.NewReader(archive.Bytes()))
		read, err := io.ReadAll(limited)
		done()
		if (err != nil) != refused || refused && len(read) > 64<<10 || !refused && !bytes.Equal(read, archive.Bytes()) {
			t.Errorf("%s: %d bytes, %v", name, len(read), err)
		}
	}
}
