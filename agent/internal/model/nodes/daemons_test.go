package nodes

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A daemon must not be able to raise or hide a condition of picketd.
func TestAllConditionsOfPicketdAreReserved(t *testing.T) {
	declaration, found := regexp.MustCompile(`NodeConditionType = "(\w+)"`), 0
	err := filepath.WalkDir("../../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, match := range declaration.FindAllStringSubmatch(string(source), -1) {
			if found++; !IsReservedCondition(match[1]) {
				t.Errorf("%s declares the condition %s: add it to reservedConditions", path, match[1])
			}
		}
		return err
	})
	if err != nil || found == 0 {
		t.Errorf("found %d conditions: %v", found, err)
	}
}
