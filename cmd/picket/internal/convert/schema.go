package convert

import (
	"fmt"
	"os"
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/schema"
)

// compileSchema makes compose-go compile its schema in the root directory, if the working directory would make that fail. compose-go
// compiles the schema once, and gives it a URL with the path of the working directory, which it does not escape.
func compileSchema() error {
	path, err := os.Getwd()
	fitsInURL := !strings.ContainsAny(path, "%#?") && !strings.ContainsFunc(path, unicode.IsControl)
	if err == nil && fitsInURL {
		return nil
	}

	dir, err := os.Open(".") // it may be deleted
	if err != nil {
		return fmt.Errorf("cannot open the working directory: %w; run the command in another directory", err)
	}
	defer dir.Close()
	if err := os.Chdir("/"); err != nil {
		return err
	}
	_ = schema.Validate(map[string]any{}) // the loader reports an error
	return dir.Chdir()
}
