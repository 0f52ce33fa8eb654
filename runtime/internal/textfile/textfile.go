// Package textfile checks configuration files that users write by hand, before a library reads them. It does not know their formats.
package textfile

import (
	"bytes"
	"fmt"
	"os"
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
