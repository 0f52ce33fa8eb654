// Package textfile reads and checks configuration files that users write by hand. It does not know their formats.
package textfile

import (
	"bytes"
	"fmt"
	"os"

	"github.com/picketd/picket/internal/sys/file"
)

// Check returns an error for a file with a byte order mark, which the libraries cannot parse. It leaves a missing file to the libraries.
func Check(path string) error {
	data, _ := os.ReadFile(path)
	for _, mark := range []string{"\ufeff", "\xff\xfe", "\xfe\xff"} {
		if bytes.HasPrefix(data, []byte(mark)) {
			return fmt.Errorf("%s is UTF-16 or begins with a byte order mark: save it as UTF-8 without one", path)
		}
	}
	return nil
}

const maxSize = 4 << 20

// Read reads a regular file of at most maxSize bytes.
func Read(path string) ([]byte, error) {
	return file.ReadRegular(path, maxSize)
}
