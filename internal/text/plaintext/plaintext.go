// Package plaintext decodes text files as editors save them.
package plaintext

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file's text as UTF-8 without a byte order mark. PowerShell and editors on Windows write other encodings. Data
// that cannot be converted is returned unchanged.
func Decode(data []byte) []byte {
	if text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data); err == nil {
		return text
	}
	return data
}
