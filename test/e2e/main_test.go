//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// binaries is the directory of picketd, picket, picket-logger and kubectl.
var binaries string

func TestMain(m *testing.M) {
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M) (err error) {
	if os.Getenv(envBareMember) != "" {
		return runBareMember()
	}
	if binaries, err = os.MkdirTemp("", "picket-bin"); err != nil {
		return err
	}
	defer os.RemoveAll(binaries)
	if err := lab.Build(binaries); err != nil {
		return err
	}
	m.Run()
	return nil
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
