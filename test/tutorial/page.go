// Package tutorial reads the pages in docs/tutorials, so that a test can run their commands and compare their output.
//
// A tutorial has two kinds of code blocks. An sh block is a step, whose first line lists the hosts: "# On host-01 and host-02". A text block
// directly below it has the step's output on each of these hosts; without a text block, the step prints nothing. In the output, the line
// "..." stands for any number of lines. Any other code block is an error, and so is a command in the prose that no step runs.
package tutorial

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Step is a block of commands and its output.
type Step struct {
	Line   int // of the block in the page
	Hosts  []string
	Script string
	Output string

	outputStart, outputEnd int // the text block's place in the page, with the empty line above it
}

// Page is a tutorial.
type Page struct {
	Path  string
	Steps []Step

	text string
}

var (
	stepBlocks = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n(\n```text\n(.*?)^```\n)?")
	hostsLine  = regexp.MustCompile(`^# On host-\d+((, | and )host-\d+)*\n`)
	hostName   = regexp.MustCompile(`host-\d+`)
	otherBlock = regexp.MustCompile("(?m)^( *```|~~~|    |\t).*")
	inlineCode = regexp.MustCompile("`([^`]+)`")
)

// Read reads a tutorial.
func Read(path string) (Page, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Page{}, err
	}
	return parse(path, string(text))
}

// ReadSection is Read for one section of a page.
func ReadSection(path, heading string) (Page, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Page{}, err
	}
	_, rest, found := strings.Cut(string(text), "\n## "+heading+"\n")
	if !found {
		return Page{}, fmt.Errorf("%s has no section %q", path, heading)
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	before := text[:len(text)-len(rest)]
	lines := bytes.Count(before, []byte("\n"))
	filler := strings.Repeat(".", len(before)-lines) + strings.Repeat("\n", lines) // keeps the positions of the steps
	page, err := parse(path, filler+section)
	page.text = string(text)
	return page, err
}

func parse(path, text string) (Page, error) {
	page := Page{Path: path, text: text}
	for _, at := range stepBlocks.FindAllStringSubmatchIndex(text, -1) {
		step := Step{Line: 1 + strings.Count(text[:at[0]], "\n"), Script: text[at[2]:at[3]], outputStart: at[1], outputEnd: at[1]}
		step.Hosts = hostName.FindAllString(hostsLine.FindString(step.Script), -1)
		if step.Hosts == nil {
			return Page{}, fmt.Errorf(`%s:%d: the block does not start with a line such as "# On host-01"`, path, step.Line)
		}
		if at[4] >= 0 {
			step.outputStart, step.Output = at[4], text[at[6]:at[7]]
		}
		page.Steps = append(page.Steps, step)
	}
	prose := stepBlocks.ReplaceAllString(text, "")
	if line := otherBlock.FindString(prose); line != "" {
		return Page{}, fmt.Errorf("%s: the block at %q is neither a step nor a step's output, so no test checks it", path, line)
	}
	for _, code := range inlineCode.FindAllStringSubmatch(prose, -1) {
		if words := strings.Fields(code[1]); len(words) > 1 && !page.Runs(strings.Join(words, " ")) {
			return Page{}, fmt.Errorf("%s: no step runs %s", path, code[0])
		}
	}
	return page, nil
}

// Runs reports whether a step contains a command.
func (p Page) Runs(command string) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return strings.Contains(s.Script, command) })
}

// WithOutputs returns the page's text with new output for some steps, by their index.
func (p Page) WithOutputs(outputs map[int]string) string {
	text := p.text
	for i, step := range slices.Backward(p.Steps) {
		output, ok := outputs[i]
		if !ok {
			continue
		}
		if output != "" {
			lines := slices.CompactFunc(slices.Collect(strings.Lines(shorten(output))), func(a, b string) bool { return a == b && progress.MatchString(a) })
			output = "\n```text\n" + strings.Join(lines, "") + "```\n"
		}
		text = text[:step.outputStart] + output + text[step.outputEnd:]
	}
	return text
}
