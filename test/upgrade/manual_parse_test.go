//go:build upgrade

package upgrade

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	usageLine  = regexp.MustCompile(`Usage:\n +(picketd?( [a-z][a-z-]*)*)`)
	listedFlag = regexp.MustCompile(`(?m)^ {2,6}(?:-\w, )?(--[\w.-]+)[= ]`)
)

// checkParsing checks that this source has every command of the manual, with all its flags, and accepts the values that the manual has.
func (m manual) checkParsing(t *testing.T, old, this build) {
	parsed, commands := map[string]bool{}, map[string]bool{}
	for _, c := range m.commands {
		for _, words := range c.invocations() {
			if parsed[strings.Join(words, " ")] {
				continue
			}
			was, wasAccepted := old.help(t, words)
			parsed[strings.Join(words, " ")] = true
			if !wasAccepted { // it is a sentence, or has a placeholder
				continue
			}
			name := commandOf(was)
			if is, ok := this.help(t, words); !ok || commandOf(is) != name {
				t.Errorf("%s\nis no longer accepted as %s:\n%.500s", c, name, is)
			} else if !commands[name] {
				this.checkFlags(t, name, was, is)
			}
			commands[name] = true
		}
	}
	t.Logf("%d different lines use %d commands", len(parsed), len(commands))
	if len(commands) < 50 {
		t.Error("the test has found too few commands")
	}
}

// invocations returns the calls of picket and picketd in a line, also those behind sudo or ssh.
func (c printedCommand) invocations() (calls [][]string) {
	for _, words := range c.stages() {
		start := slices.IndexFunc(words, func(word string) bool { return word == "picket" || word == "picketd" })
		if start < 0 {
			continue
		}
		var call []string
		for _, word := range words[start:] {
			call = append(call, unquote.Replace(word))
		}
		calls = append(calls, call)
	}
	return calls
}

// help makes a program parse its arguments, and print the help of their command instead of running it.
func (b build) help(t *testing.T, words []string) (text string, ok bool) {
	t.Helper()
	cmd := exec.Command(filepath.Join(b.dir, words[0]), append([]string{"--help=true"}, words[1:]...)...)
	cmd.Env = []string{}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), err == nil
}

func commandOf(help string) string {
	if match := usageLine.FindStringSubmatch(help); match != nil {
		return match[1]
	}
	return ""
}

// checkFlags compares the flags in two help texts, from which the reference is generated. A flag may become hidden.
func (b build) checkFlags(t *testing.T, command, was, is string) {
	t.Helper()
	for _, match := range listedFlag.FindAllStringSubmatch(was, -1) {
		if strings.Contains(is, match[0]) {
			continue
		}
		if out, _ := b.help(t, append(strings.Fields(command), match[1])); strings.Contains(out, "unknown flag") {
			t.Errorf("%s has lost the flag %s", command, match[1])
		}
	}
}
