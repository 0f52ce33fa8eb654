package convert

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
)

// size is that of a part of a compose file after its expansion.
type size struct{ values, bytes int }

func (s *size) add(other size) {
	s.values += other.values
	s.bytes += other.bytes
}

// valuesPerPort is the size of a port in the long syntax.
const valuesPerPort = 6

// load accounts for a part of a project that compose-go processes.
func (b *budget) load(s size) error {
	if err := b.spend(loadedValues, s.values); err != nil {
		return err
	}
	return b.spend(loadedBytes, s.bytes)
}

// measure returns the size of a value with its variables and ports expanded, and accounts for loading it. field is its place in the file.
func (b *budget) measure(field string, value any, in scope) (size, error) {
	total := size{values: 1}
	if text, ok := value.(string); ok {
		if err := b.spendOnVariables(text); err != nil {
			return size{}, fmt.Errorf("%s: %w", field, err)
		}
		total.bytes = in.expandedLength(text)
	}
	fields := mappingOf(value)
	for key := range fields {
		total.bytes += len(key) + len(in.environment[key])
	}
	if err := b.load(total); err != nil {
		return size{}, fmt.Errorf("%s: %w", field, err)
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		inner, err := b.measure(fieldIn(field, key), fields[key], in)
		if err != nil {
			return size{}, err
		}
		total.add(inner)
	}
	items, isList := value.([]any)
	for _, item := range items {
		inner, err := b.measure(field, item, in)
		if err != nil {
			return size{}, err
		}
		total.add(inner)
	}
	hasPorts := strings.HasSuffix(field, ".ports") || strings.HasSuffix(field, ".expose")
	if !isList || !hasPorts {
		return total, nil
	}
	ports, err := b.measurePorts(in.texts(value))
	if err != nil {
		return size{}, fmt.Errorf("%s: %w", field, err)
	}
	total.add(ports)
	return total, nil
}

// fieldIn returns the name of a field for an error. It leaves out the ends of long keys and of deep paths.
func fieldIn(parent, key string) string {
	const maxKey, maxParent = 100, 500
	if len(parent) > maxParent {
		return parent
	}
	return strings.TrimPrefix(parent+"."+key[:min(len(key), maxKey)], ".")
}

func (b *budget) measurePorts(texts []string) (size, error) {
	if err := checkPortCount(texts...); err != nil {
		return size{}, err
	}
	ports := size{values: valuesPerPort * countPorts(texts...)}
	return ports, b.load(ports)
}

func bytesOf(variables types.Mapping) (count int) {
	for name, value := range variables {
		count += len(name) + len("=") + len(value) + len("\n")
	}
	return count
}

// scope resolves the paths and the variables of a compose file.
type scope struct {
	dir         string
	environment types.Mapping
}

var reference = regexp.MustCompile(`\$(?:\$|\{?(\w+))`)

// referencesIn returns the names of the variables in a text, also of those in a default that does not apply.
func referencesIn(text string) (names []string) {
	for _, match := range reference.FindAllStringSubmatch(text, -1) {
		if match[1] != "" {
			names = append(names, match[1])
		}
	}
	return names
}

// expandedLength is an upper bound. A text that is only a name may pass that variable on.
func (s scope) expandedLength(text string) int {
	length := len(text) + len(s.environment[text])
	for _, name := range referencesIn(text) {
		length += len(s.environment[name])
	}
	return length
}

// text returns a string with its variables replaced, or "". The value must have been measured.
func (s scope) text(value any) string {
	written, _ := value.(string)
	text, err := template.SubstituteWithOptions(written, s.environment.Resolve, template.WithoutLogging)
	if err != nil {
		return "" // compose-go reports it
	}
	return text
}

// texts is text for a string or a list of strings.
func (s scope) texts(value any) (texts []string) {
	for _, item := range listOf(value) {
		if text := s.text(item); text != "" {
			texts = append(texts, text)
		}
	}
	return texts
}

func (s scope) paths(value any) (paths []string) {
	for _, text := range s.texts(value) {
		paths = append(paths, pathIn(s.dir, text))
	}
	return paths
}

func listOf(value any) []any {
	if list, ok := value.([]any); ok || value == nil {
		return list
	}
	return []any{value}
}

// mappingOf returns nil for a value of another type.
func mappingOf(value any) map[string]any {
	if mixed, ok := value.(map[any]any); ok { // a key is a number, or has a tag
		fields := make(map[string]any, len(mixed))
		for key, inner := range mixed {
			fields[fmt.Sprint(key)] = inner
		}
		return fields
	}
	fields, _ := value.(map[string]any)
	return fields
}
