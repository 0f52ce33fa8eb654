package manual

import (
	"regexp"
	"strings"
	"testing"
)

var (
	// hostPathVolume matches the flow style and the block style, also within an annotation.
	hostPathVolume = regexp.MustCompile(`hostPath:[\s{]+path: ([^\s,}]+)(?:[,\s]+type: (\w+))?`)
	// harmlessPath matches what every host has, a daemon's own directory, and what a reboot removes.
	harmlessPath = regexp.MustCompile(`^(/|/var/log|/var/(lib|log)/[^/]+|/run/[^/]+)$`)
)

// A missing host path is created, unless its type says that it must exist. The package manager may need that path for something else.
func TestExamplesCreateOnlyTheirOwnPaths(t *testing.T) {
	walk(t, "configs/examples", []string{".yaml"}, func(name, text string) {
		volumes := hostPathVolume.FindAllStringSubmatch(text, -1)
		if len(volumes) != strings.Count(text, "hostPath:") {
			t.Errorf("%s: the test cannot read each hostPath", name)
		}
		for _, volume := range volumes {
			path, kind := volume[1], volume[2]
			isCreated := kind == "" || strings.HasSuffix(kind, "OrCreate")
			if isCreated && !harmlessPath.MatchString(path) {
				t.Errorf("%s creates %s on a host that lacks it", name, path)
			}
		}
	})
}
