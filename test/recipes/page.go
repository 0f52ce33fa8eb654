package recipes

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// Section is the part of a Markdown page from one heading to the next.
type Section struct {
	Heading string
	// Commands are the lines of code blocks, and the inline code that has more than one word.
	Commands []string
	// Inline has the indexes of the commands that are inline code.
	Inline []int
}

var (
	heading    = regexp.MustCompile(`^#+ (.*)`)
	inlineCode = regexp.MustCompile("`([^`]+)`")
	// severalWords does not match YAML, such as "key: value".
	severalWords = regexp.MustCompile(`^\S*[^:\s] \S`)
)

// ReadPage returns the sections of a Markdown file.
func ReadPage(path string) ([]Section, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return parse(string(text)), nil
}

func parse(page string) []Section {
	sections, prose, fenced := []Section{{}}, "", false
	add := func(command string) {
		last := &sections[len(sections)-1]
		last.Commands = append(last.Commands, command)
	}
	for line := range strings.Lines(page + "\n\n") {
		trimmed := strings.TrimSpace(line)
		switch title := heading.FindStringSubmatch(line); {
		case strings.HasPrefix(trimmed, "```"):
			fenced = !fenced
		case trimmed == "": // inline code may continue on the next line of its paragraph
			for _, code := range inlineCode.FindAllStringSubmatch(prose, -1) {
				if severalWords.MatchString(code[1]) {
					last := &sections[len(sections)-1]
					last.Inline = append(last.Inline, len(last.Commands))
					add(strings.ReplaceAll(code[1], `\|`, "|"))
				}
			}
			prose = ""
		case fenced || strings.HasPrefix(line, "    ") || strings.HasPrefix(line, "\t"):
			add(trimmed)
		case title != nil:
			sections = append(sections, Section{Heading: title[1]})
		default:
			prose += trimmed + " "
		}
	}
	return sections
}

// Command returns the first command of a section that contains a text.
func Command(path, heading, text string) (string, error) {
	sections, err := ReadPage(path)
	if err != nil {
		return "", err
	}
	for _, section := range sections {
		for _, command := range section.Commands {
			if section.Heading == heading && strings.Contains(command, text) {
				return command, nil
			}
		}
	}
	return "", fmt.Errorf("%s has no command with %q below the heading %q", path, text, heading)
}
