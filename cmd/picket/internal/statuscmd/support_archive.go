package statuscmd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/picketd/picket/cmd/picket/internal/redact"
)

const bundleReadme = `This is a support bundle of a picket fleet.

It contains no Secrets, ConfigMaps or key files. ` + redact.Mark + ` replaces the values of environment variables, HTTP headers and most
annotations, the arguments of commands except the names of flags, every Secret value of at least 6 characters, and text that looks like a
password, token or key.

It still contains the names, labels and addresses of hosts; the names of objects, images, programs and users; audit records; and messages
that quote the output of containers. Such a message can contain a password that is not stored in a Secret and does not look like a password.
`

// bundle writes a support bundle. It redacts all files but binary profiles, which have only function names and counts. It is safe for
// concurrent use.
type bundle struct {
	mu       sync.Mutex
	redactor *redact.Redactor
	dir      string
	gzip     *gzip.Writer
	tar      *tar.Writer
	err      error // of the first write that failed

	notes   []string // what was left out on purpose
	missing []string // what could not be collected
}

func newBundle(out io.Writer, dir string) *bundle {
	compressed := gzip.NewWriter(out)
	return &bundle{redactor: redact.New(), dir: dir, gzip: compressed, tar: tar.NewWriter(compressed)}
}

// add adds a file, and redacts it as its extension requires.
func (b *bundle) add(name string, content []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch path.Ext(name) {
	case ".pprof":
	case ".json":
		var err error
		content, err = b.redactJSON(content)
		if err != nil {
			b.missing = append(b.missing, fmt.Sprintf("%s: cannot decode the response: %v", name, err))
			return
		}
	default:
		content = []byte(b.redactor.Text(string(content)))
	}
	b.write(name, content)
}

func (b *bundle) addJSON(name string, value any) {
	content, err := json.Marshal(value)
	if !b.failed(name, err) {
		b.add(name, content)
	}
}

func (b *bundle) redactJSON(content []byte) ([]byte, error) {
	var object map[string]any
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	if err := decoder.Decode(&object); err != nil {
		return nil, err
	}
	b.redactor.Object(object)
	redact.Arguments(object)
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(object)
	return out.Bytes(), err
}

func (b *bundle) write(name string, content []byte) {
	if b.err == nil {
		b.err = b.tar.WriteHeader(&tar.Header{Name: b.dir + "/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second)})
	}
	if b.err == nil {
		_, b.err = b.tar.Write(content)
	}
}

// failed reports whether err is an error, and then records that something is missing.
func (b *bundle) failed(what string, err error) bool {
	if err != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.missing = append(b.missing, b.redactor.Text(what+": "+err.Error()))
	}
	return err != nil
}

func (b *bundle) note(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notes = append(b.notes, fmt.Sprintf(format, args...))
}

// isBroken reports whether a write has failed, so that collecting more is useless.
func (b *bundle) isBroken() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err != nil
}

// close adds README.txt and completes the archive.
func (b *bundle) close() error {
	slices.Sort(b.missing)
	readme := bundleReadme
	if len(b.notes) > 0 {
		readme += "\n" + strings.Join(b.notes, "\n") + "\n"
	}
	if len(b.missing) > 0 {
		readme += "\nCould not collect:\n  " + strings.Join(b.missing, "\n  ") + "\n"
	}
	b.write("README.txt", []byte(readme))
	if b.err == nil {
		b.err = errors.Join(b.tar.Close(), b.gzip.Close())
	}
	if b.err != nil {
		return fmt.Errorf("cannot write the archive: %w", b.err)
	}
	return nil
}
