package recipes

import (
	"fmt"
	"os"
	"strings"
)

// Block returns the end of a fenced code block of a Markdown file, from the first line that begins with first. It removes the indentation of
// the fence, and keeps any further indentation.
func Block(path, first string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	var block []string
	indent, fenced := "", false
	for line := range strings.SplitSeq(string(text), "\n") {
		before, _, found := strings.Cut(line, "```")
		isFence := found && strings.TrimSpace(before) == ""
		line = strings.TrimPrefix(line, indent)
		switch {
		case isFence && block != nil:
			return strings.Join(block, "\n"), nil
		case isFence:
			indent, fenced = before, !fenced
		case block != nil || (fenced && strings.HasPrefix(line, first)):
			block = append(block, line)
		}
	}
	return "", fmt.Errorf("%s has no fenced block with a line that begins with %q", path, first)
}
