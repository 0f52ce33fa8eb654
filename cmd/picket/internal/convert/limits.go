package convert

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/decodelimit"
)

// compose-go has no limits. It expands aliases, variables, includes and extends until the memory is full, and several of its steps take
// quadratic time or more. So projectReader checks the files before compose-go loads them, and checkModel checks what it has loaded.

const maxComposeBytes = 3 << 20

// limit bounds one quantity of a project. docs/design/compose.md lists all limits.
type limit struct {
	most int
	text string // has a verb for most, which is shown in MiB if it is a multiple of that
}

const splitProject = ". Split the project"

var (
	// The compose files as they are written. Each file counts once.
	writtenBytes  = &limit{4 << 20, "the compose files are larger than %d MiB together" + splitProject}
	writtenValues = &limit{100_000, "the compose files have more than %d values together" + splitProject}
	fileDocuments = &limit{100, "the file has more than %d YAML documents. Merge some of them"}
	mappingKeys   = &limit{2000, "a mapping has more than %d keys. Move variables to an env file"}

	// The project with its variables, ranges of ports, includes and extends expanded.
	serviceCount   = &limit{1000, "the project has more than %d services" + splitProject}
	expandedBytes  = &limit{12 << 20, "the project is larger than %d MiB with its variables, includes and extends expanded" + splitProject}
	expandedValues = &limit{100_000, "the project has more than %d values with its ports, includes and extends expanded" + splitProject}
	nameBytes      = &limit{250, "the name is longer than %d bytes. Shorten it"}
	commandBytes   = &limit{64_000, "a command in one string is longer than %d bytes. Write it as a list"}
	commandsBytes  = &limit{1 << 20, "the commands in strings are longer than %d MiB together. Write them as lists"}
	dependencies   = &limit{100_000, "depends_on forms more than %d chains of services. Remove it, because DaemonSets start in any order"}
	mountCount     = &limit{1000, "a service has more than %d mounts. Mount directories in place of their files"}

	// The work of compose-go, which reads a file again for each use, and validates the whole project again after each document.
	copyCount   = &limit{200, "include and extends are used more than %d times. Remove a cycle, or split the project"}
	loadedBytes = &limit{64 << 20, "variables, includes, extends and merges copy more than %d MiB" + splitProject}
	// loadedValues also counts the ports of a range.
	loadedValues = &limit{500_000, "includes, extends and merges copy more than %d values" + splitProject}
	dollarSigns  = &limit{50_000, "the compose files and env files have more than %d dollar signs together" + splitProject}
	// defaultsCost is the length of a line for each of its defaults, because compose-go reads the rest of the line again for each.
	defaultsCost = &limit{4 << 20, "the lines with ${NAME:-DEFAULT} are longer than %d MiB together, if each counts once for each default. " +
		"Use shorter lines, or fewer defaults"}

	// Env files, mounted files, configs and secrets. Each counts once for each use.
	dataFiles = &limit{20_000, "the project uses more than %d env files, mounted files and directories" + splitProject}
	dataBytes = &limit{12 << 20, "the env files with their variables expanded and the mounted files are larger than %d MiB together" + splitProject}
	envLines  = &limit{100_000, "the env files have more than %d lines together" + splitProject}

	resultBytes = &limit{decodelimit.Collection.Bytes, "the converted objects are larger than %d MiB together" + splitProject}
)

// check returns an error if an amount exceeds the limit.
func (l *limit) check(amount int) error {
	switch {
	case amount <= l.most:
		return nil
	case l.most%(1<<20) == 0:
		return fmt.Errorf(l.text, l.most>>20)
	}
	return fmt.Errorf(l.text, l.most)
}

// budget adds up what a project uses of each limit.
type budget struct {
	used map[*limit]int
	// exceeded is the error for the first limit that was exceeded.
	exceeded error
}

func newBudget() *budget { return &budget{used: map[*limit]int{}} }

// spend returns an error if this or any earlier call has exceeded a limit.
func (b *budget) spend(l *limit, amount int) error {
	if b.exceeded == nil {
		b.used[l] += amount
		b.exceeded = l.check(b.used[l])
	}
	return b.exceeded
}

// operator matches a variable with a default or a condition, and an octal escape, with which an env file can write any character.
var operator = regexp.MustCompile(`\$\{\w*[^\w}]|\\0`)

// spendOnVariables accounts for the time that compose-go needs to replace the variables in a text.
func (b *budget) spendOnVariables(text string) error {
	count := strings.Count(text, "$") + strings.Count(text, `\0044`)
	if err := b.spend(dollarSigns, count); err != nil || count == 0 {
		return err
	}
	cost := 0
	for line := range strings.Lines(text) {
		cost += len(line) * len(operator.FindAllStringIndex(line, dollarSigns.most))
	}
	return b.spend(defaultsCost, cost)
}

// readData reads an env file or a file for a volume, with readRegular or readLimited.
func (b *budget) readData(path string, read func(string, int) ([]byte, error)) ([]byte, error) {
	if err := b.spend(dataFiles, 1); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	data, err := read(path, corev1.MaxSecretSize)
	if err != nil {
		return nil, err
	}
	if err := b.spend(dataBytes, len(data)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// readRegular reads a regular file of at most limit bytes.
func readRegular(path string, limit int) ([]byte, error) {
	switch info, err := os.Stat(path); {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return readLimited(path, limit)
}

// readLimited also reads pipes, and stdin for "-".
func readLimited(path string, limit int) (data []byte, err error) {
	file := os.Stdin
	if path != "-" {
		file, err = os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()
	}
	data, err = io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if len(data) > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d MiB", path, limit>>20)
	}
	return data, err
}

var portRange = regexp.MustCompile(`(\d+)-(\d+)(/\w+)?$`)

// countPorts returns the number of ports in the ranges of these texts.
func countPorts(texts ...string) (count int) {
	for _, text := range texts {
		if match := portRange.FindStringSubmatch(text); match != nil {
			first, _ := strconv.ParseUint(match[1], 10, 16) // compose-go reports an invalid number
			last, _ := strconv.ParseUint(match[2], 10, 16)
			count += max(0, int(last)-int(first)+1)
		}
	}
	return count
}

// checkPortCount rejects ranges with more ports than a list can have.
func checkPortCount(texts ...string) error {
	if countPorts(texts...) > decodelimit.Object.Items {
		return fmt.Errorf("a pod can have at most %d ports; use a smaller range", decodelimit.Object.Items)
	}
	return nil
}
