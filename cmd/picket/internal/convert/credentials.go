package convert

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// This file recognizes credentials. They move to a Secret. A value from .env or from the environment is kept out of the service's file on
// purpose, so a note lists those that stay in the DaemonSet.

var (
	credentialName = regexp.MustCompile(`(?i)PASS(WORD|WD|PHRASE|$)|SECRET|TOKEN|CREDENTIAL|KEY(_|$)|_PWD$|(^|_)(PASS|PW|AUTH|DSN|WEBHOOK)(_|$)`)
	locationName   = regexp.MustCompile(`(?i)_(FILE|PATH|DIR)$`)
	credentialURL  = regexp.MustCompile(`(?i)://[^/@\s]*:[^/@\s]+@|[?&][\w-]*(password|secret|token|key)=[^&\s]|://hooks\.|://\S+/webhooks?/`)
	// credentialContext matches the text before a credential.
	credentialContext = regexp.MustCompile(`(?i)(pass|password|secret|token|key|bearer)["']?[=: ]+["']?$|://[^/@\s]*:$`)
	credentialFlag    = regexp.MustCompile(`(?i)^--?[\w.-]*(password|secret|token|api[-_.]?key)[= ]([^-/$ ]|$)`)
)

// isCredential reports whether the name or the value of a variable looks like that of a credential.
func isCredential(name, value string) bool {
	hasSuchName := credentialName.MatchString(name) && !locationName.MatchString(name)
	return !isSwitch(value) && (hasSuchName || hasCredentialURL(value))
}

func hasCredentialURL(text string) bool {
	mayHaveURL := strings.Contains(text, "://") || strings.ContainsAny(text, "?&") // the pattern is slow on long texts
	return mayHaveURL && credentialURL.MatchString(text)
}

func isSwitch(value string) bool {
	_, err := strconv.ParseBool(value)
	return err == nil || value == ""
}

// hasWrittenCredential reports whether an argument is, or has, a password. previous is the argument before it.
func hasWrittenCredential(previous, word string) bool {
	isValue := !strings.Contains(previous, "=") && credentialFlag.MatchString(previous+" "+word) && !isSwitch(word)
	_, value, _ := strings.Cut(word, "=")
	hasValue := credentialFlag.MatchString(word) && !isSwitch(value)
	return isValue || hasValue || hasCredentialURL(word)
}

// origins records which texts of a project the user has written out, and which have the values of variables.
type origins struct {
	written    sets.Set[string]
	expansions map[string]expansion // by the resulting text
	commands   sets.Set[string]     // the commands that are one string, with their variables replaced
	byWords    map[string]expansion // those of commands, by wordsKey
}

// expansion is a text of a compose file that has variables.
type expansion struct {
	template  string
	variables types.Mapping
}

func newOrigins() origins {
	return origins{written: sets.New[string](), expansions: map[string]expansion{}, commands: sets.New[string](), byWords: map[string]expansion{}}
}

func (o origins) record(text string, e expansion) {
	maps.DeleteFunc(e.variables, func(_, value string) bool { return isSwitch(value) })
	if len(e.variables) == 0 {
		o.written.Insert(text)
		return
	}
	e.variables.Merge(o.expansions[text].variables)
	o.expansions[text] = e
}

// variablesOf returns the variables in a text. A text that is also written out somewhere has them only if it stands in the place of a
// credential, because otherwise the password "postgres" would turn each such word into a password. context precedes the text.
func (o origins) variablesOf(context, text string) types.Mapping {
	if o.written.Has(text) && !credentialContext.MatchString(context) {
		return nil
	}
	return o.expansions[text].variables
}

// variablesOfPair is variablesOf for an item of a mapping, which may also be written as a list.
func (o origins) variablesOfPair(name, value string) types.Mapping {
	pair := name + "=" + value
	switch {
	case len(o.expansions[pair].variables) > 0:
		return o.expansions[pair].variables
	case o.written.Has(pair):
		return nil
	case isCredential(name, value):
		return o.expansions[value].variables
	}
	return o.variablesOf(name+"=", value)
}

// variablesOfWords returns the variables in each word of a command, which may have been written as one string.
func (o origins) variablesOfWords(words []string) []types.Mapping {
	whole := o.byWords[wordsKey(words)]
	written, previous := sets.New(splitCommand(whole.template)...), ""
	variables := make([]types.Mapping, len(words))
	for i, word := range words {
		if whole.template == "" {
			variables[i] = o.variablesOf(previous+" ", word)
		} else if !written.Has(word) {
			variables[i] = maps.Clone(whole.variables)
			maps.DeleteFunc(variables[i], func(_, value string) bool {
				isVerbatim := !strings.ContainsAny(value, " \t\"'\\")
				return isVerbatim && !strings.Contains(word, value)
			})
		}
		previous = word
	}
	return variables
}

// indexCommands prepares variablesOfWords.
func (o origins) indexCommands() {
	for _, text := range sets.List(o.commands) {
		e, hasVariables := o.expansions[text]
		if !hasVariables {
			continue
		}
		if words := splitCommand(text); len(words) > 1 {
			o.byWords[wordsKey(words)] = e
		}
	}
}

func wordsKey(words []string) string { return strings.Join(words, "\x00") }

func splitCommand(text string) types.ShellCommand {
	var words types.ShellCommand
	_ = words.DecodeMapstructure(text) // a text that is no command has no words
	return words
}

// maxContext is the number of bytes before a value that can show it to be a credential.
const maxContext = 500

// credentialIn returns the first of a text's variables that is a credential, or "". context precedes the text.
func credentialIn(context, text string, variables types.Mapping) string {
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		before, _, _ := strings.Cut(text, variables[name])
		before = before[max(0, len(before)-maxContext):]
		if isCredential(name, variables[name]) || credentialContext.MatchString(context+before) {
			return name
		}
	}
	return ""
}

// expose reports the variables of a text that stays in a DaemonSet or a ConfigMap.
func (c *converter) expose(key, text string, variables types.Mapping) {
	if name := credentialIn("", text, variables); name != "" {
		c.warn("%s: every user of the fleet can read the value of %s. Pass it in the environment, and write $$%[2]s in a shell command", c.spell(key), name)
		return
	}
	c.readable = slices.AppendSeq(c.readable, maps.Keys(variables))
}

// noteReadable lists the variables whose values are in a DaemonSet or a ConfigMap.
func (r *Result) noteReadable() {
	if names := slices.Compact(slices.Sorted(slices.Values(r.readable))); len(names) > 0 {
		r.note("every user of the fleet can read the values of these variables: %s. If one is a password, move it to an env file", strings.Join(names, ", "))
	}
}
