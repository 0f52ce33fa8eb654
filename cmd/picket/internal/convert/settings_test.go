package convert

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/spf13/pflag"
)

// A field that a later compose-go adds must get a place in settings.go.
func TestEveryFieldIsListedOnce(t *testing.T) {
	listed := slices.Concat(converted, meaningless)
	for _, r := range slices.Concat(differences, refusals) {
		listed = append(listed, strings.Fields(r.keys)...)
	}
	var walk func(prefix string, of reflect.Type)
	walk = func(prefix string, of reflect.Type) {
		for _, field := range reflect.VisibleFields(of) {
			if keyOf(field) == "" {
				continue
			}
			key, inner := prefix+keyOf(field), elementOf(field.Type)
			switch i := slices.Index(listed, key); {
			case i >= 0 && inner.Kind() == reflect.Struct && slices.Contains(converted, key):
				t.Errorf("%s has fields, so list each of them", key)
			case i >= 0:
				listed = slices.Delete(listed, i, i+1)
			case inner.Kind() == reflect.Struct:
				walk(key+".", inner)
			default:
				t.Errorf("%s is neither converted, reported nor meaningless", key)
			}
		}
	}
	walk("", reflect.TypeFor[types.ServiceConfig]())
	walk(declaredNetwork, reflect.TypeFor[types.NetworkConfig]())
	walk(declaredVolume, reflect.TypeFor[types.VolumeConfig]())
	walk(declaredFile, reflect.TypeFor[types.FileObjectConfig]())
	if len(listed) > 0 {
		t.Errorf("listed twice, or not a field: %s", listed)
	}
	var sections []string
	for field := range reflect.TypeFor[types.Project]().Fields() {
		if keyOf(field) != "" {
			sections = append(sections, keyOf(field))
		}
	}
	if want := strings.Fields("name services jobs networks volumes secrets configs models"); !slices.Equal(sections, want) {
		t.Errorf("a project has the sections %s, and the converter knows %s", sections, want)
	}
}

// Two flags that fill the same field would lose a value, unless Docker has them as two names of one flag.
func TestEveryFlagHasItsOwnEffect(t *testing.T) {
	aliases := map[string]string{"net": "network", "dns-opt": "dns-option"}
	samples := strings.Fields("true 7 7s 192.0.2.1 a:192.0.2.1 net.a=b /dev/a type=tmpfs,dst=/a nofile=7")
	seen := map[string]types.ServiceConfig{"no flag": newRunLine("d").service}
	for name := range newRunLine("d").keys {
		if aliases[name] != "" {
			continue
		}
		accepted := slices.IndexFunc(samples, func(value string) bool {
			l := newRunLine("d")
			err := l.flags.Set(name, value)
			seen["--"+name] = l.service
			return err == nil && len(l.errs) == 0
		})
		if accepted < 0 {
			t.Errorf("--%s accepts none of the samples", name)
		}
		for other, service := range seen {
			if other != "--"+name && reflect.DeepEqual(service, seen["--"+name]) {
				t.Errorf("--%s has the same effect as %s", name, other)
			}
		}
	}
}

func TestEverySettingIsCompared(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile("../../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	lines, file := read("scripts/compare/docker/lines"), read("scripts/compare/docker/compose.yaml")
	notInDebiansDocker := []string{"annotation", "annotations", "health-start-interval", "start_interval", "subpath", "recursive"}
	notInDockerCompose := []string{"constraints", "uid", "gid", "mode"} // only Swarm applies them
	l := newRunLine("d")
	l.flags.VisitAll(func(f *pflag.Flag) {
		if l.keys[f.Name] == "" {
			return
		}
		used := regexp.MustCompile(`(?m)(^| )(--` + f.Name + `[ =]|-[a-z]?` + f.Shorthand + `[a-z]? )`)
		if f.Shorthand == "" {
			used = regexp.MustCompile(`--` + f.Name + `[ =]`)
		}
		if !used.MatchString(lines) && !slices.Contains(notInDebiansDocker, f.Name) {
			t.Errorf("the comparison lacks --%s", f.Name)
		}
	})
	for _, key := range converted {
		parts := strings.Split(key, ".")
		if strings.ToUpper(parts[0]) == parts[0] || key == "ulimits.single" {
			continue // a declaration, or compose-go's name for a value without keys
		}
		if last := parts[len(parts)-1]; !strings.Contains(file, last+":") && !slices.Contains(slices.Concat(notInDebiansDocker, notInDockerCompose), last) {
			t.Errorf("the comparison lacks %s", key)
		}
	}
}
