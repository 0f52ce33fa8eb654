package agenttest

import (
	"os"
	"strings"
	"testing"
)

func (f *Fleet) Must(err error) {
	f.T.Helper()
	if err != nil {
		f.T.Fatal(err)
	}
}

// MustSucceed ends the test if err is not nil.
func MustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// ExpectErrorText expects an error that contains want, or no error if want is empty.
func ExpectErrorText(t *testing.T, err error, want string) {
	t.Helper()
	if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}

// ReadText is MustRead for a text.
func ReadText(t *testing.T, path string) string {
	t.Helper()
	return string(MustRead(t, path))
}

// MustRead returns the content of a file.
func MustRead(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// MustWrite writes a file with a mode.
func MustWrite(t *testing.T, path string, text []byte, mode os.FileMode) {
	t.Helper()
	if err := os.WriteFile(path, text, mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}
