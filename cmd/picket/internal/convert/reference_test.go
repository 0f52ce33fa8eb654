package convert

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	manual "github.com/picketd/picket/test/reference" // this package has a variable named reference
)

func TestReferenceOfSettings(t *testing.T) {
	line := newRunLine("d")

	page := "# List of Docker's flags and compose keys\n\n"
	page += manual.Prose("This page lists the flags of `docker run` and the keys of a compose service that picket converts, ignores or " +
		"refuses. [Docker's flags and compose keys](docker.md#what-is-converted) describes the result of the conversion.\n\n" +
		"A dot separates a key from the key below it. `NETWORK` and `VOLUME` stand for a network and a volume that the file declares at " +
		"its top level, and `FILE` for a config or a secret.")
	page += convertedSection(line)
	page += ignoredSection(line)
	page += notedSection()
	page += refusedSection(line)

	manual.Check(t, "docker-flags.md", page)
}

func convertedSection(line *RunLine) string {
	// A row has the keys of one top-level key of a service, and the flags that set them.
	keys := map[string][]string{}
	for _, key := range converted {
		key = strings.TrimSuffix(key, ".single") // compose-go's name for a value without keys
		keys[topLevel(key)] = append(keys[topLevel(key)], key)
	}

	flags := map[string][]string{}
	line.flags.VisitAll(func(flag *pflag.Flag) {
		if key := line.keys[flag.Name]; key != "" {
			flags[topLevel(key)] = append(flags[topLevel(key)], spellings(flag)...)
		}
	})

	text := section("Converted", "picket reads these settings. It checks some of them, such as `restart`, without changing the pod.")
	text += manual.Table("Flags", "Compose keys")
	for _, top := range slices.Sorted(maps.Keys(keys)) {
		text += manual.Row(manual.Code(flags[top]...), manual.Code(keys[top]...))
	}
	return text
}

func ignoredSection(line *RunLine) string {
	text := section("Ignored", "picket accepts these settings, but they have no meaning for a daemon in a fleet. `extends` and `profiles` "+
		"take effect earlier, when picket loads the [project](docker.md#projects).")
	text += manual.Table("Flags", "Compose keys")
	return text + manual.Row(flagCell(line, meaninglessFlags), manual.Code(meaningless...))
}

func notedSection() string {
	text := section("Ignored with a note", "A daemon probably works without these settings. picket converts the service, and prints a note.")
	text += manual.Table("Compose keys", "Note")
	for _, r := range differences {
		text += manual.Row(manual.Code(strings.Fields(r.keys)...), r.text)
	}
	return text
}

func refusedSection(line *RunLine) string {
	text := section("Refused", "These settings are errors. The message says what to do instead.")
	text += manual.Table("Flags", "Compose keys", "Message")
	for _, r := range refusals {
		text += manual.Row(flagCell(line, strings.Fields(r.flags)), manual.Code(strings.Fields(r.keys)...), r.text)
	}
	return text
}

func section(heading, introduction string) string {
	return "\n## " + heading + "\n\n" + manual.Prose(introduction) + "\n"
}

func topLevel(key string) string {
	top, _, _ := strings.Cut(key, ".")
	return top
}

// flagCell lists flags, which are written as in report.flags.
func flagCell(line *RunLine, flags []string) string {
	var names []string
	for _, flag := range flags {
		name, _, _ := parseFlag(flag)
		names = append(names, spellings(line.flags.Lookup(name))...)
	}
	return manual.Code(names...)
}

// spellings returns the ways to write a flag on a command line.
func spellings(flag *pflag.Flag) []string {
	if flag.Shorthand == "" {
		return []string{"--" + flag.Name}
	}
	return []string{"--" + flag.Name, "-" + flag.Shorthand}
}
