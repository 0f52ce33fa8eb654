package backup

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// stored returns the backup of the second release, as it is and with checksums.
func stored(t *testing.T) (old, checksummed []byte) {
	t.Helper()
	old, err := os.ReadFile("../../../agent/internal/store/testdata/backup-1.json")
	if err != nil {
		t.Fatal(err)
	}
	file, err := Parse(old)
	if err == nil {
		err = file.AddChecksums(nil)
	}
	if err == nil {
		checksummed, err = json.MarshalIndent(file, "", "  ")
	}
	if err != nil {
		t.Fatal(err)
	}
	return old, checksummed
}

func TestReformattingIsNoChange(t *testing.T) {
	old, checksummed := stored(t)
	for name, format := range map[string]func([]byte) []byte{
		"as it is": bytes.Clone,
		"CRLF":     func(text []byte) []byte { return bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n")) },
		"BOM":      func(text []byte) []byte { return append([]byte("\ufeff"), text...) },
		"UTF-16": func(text []byte) []byte {
			text, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(text)
			return text
		},
		"compact, sorted and without escapes, as by jq -cS": func(text []byte) []byte {
			tree, _ := decodeTree(text)
			var out bytes.Buffer
			encoder := json.NewEncoder(&out)
			encoder.SetEscapeHTML(false)
			_ = encoder.Encode(tree)
			return out.Bytes()
		},
	} {
		for _, text := range [][]byte{old, checksummed} {
			file, err := Parse(format(text))
			if objects, refused := file.Verify(nil, true, false); err != nil || len(objects) != 6 || len(refused) > 0 {
				t.Errorf("%s: %v, %d objects, refused: %v", name, err, len(objects), refused)
			}
		}
	}
}

// A flipped bit anywhere in the objects is refused, or makes no difference to what is restored.
func TestEveryChangedByteIsFound(t *testing.T) {
	_, text := stored(t)
	file, _ := Parse(text)
	file.Secrets, file.Objects = "", file.Objects[:1]
	file.Index.Objects = file.Index.Objects[:1]
	text, _ = json.Marshal(file)
	want, _ := Parse(text)
	for i := bytes.Index(text, []byte(`"objects":[{`)); i < len(text); i++ {
		changed := bytes.Clone(text)
		changed[i] ^= 1
		file, err := Parse(changed)
		if objects, refused := file.Verify(nil, true, false); err == nil && len(refused) == 0 && !reflect.DeepEqual(objects, want.Objects) {
			t.Errorf("not found: %s", changed[max(0, i-20):min(len(text), i+20)])
		}
	}
}

func TestATruncatedFileKeepsItsWholeObjects(t *testing.T) {
	_, text := stored(t)
	file, err := Parse(text[:bytes.LastIndex(text, []byte(`"checksum"`))])
	objects, refused := file.Verify(nil, true, false)
	if err == nil || file.Secrets == "" || len(objects) != 5 || len(refused) != 1 || refused[0].Object != "node/host-03" {
		t.Errorf("%v, %d objects, refused: %v", err, len(objects), refused)
	}
}
