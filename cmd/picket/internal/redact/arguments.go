package redact

import (
	"regexp"
	"strings"
)

var (
	// program matches the beginning of a command's first word. The word can be a whole command line by mistake.
	program = regexp.MustCompile(`^[^\s=]+`)
	// flagName matches the name at the beginning of a flag. Without an equals sign, one dash has a name of one letter, because the rest can
	// be the value, as in -pPASSWORD.
	flagName = regexp.MustCompile(`^(--[\w.-]*=?|-[a-zA-Z][a-zA-Z._-]*=|-[a-zA-Z])`)
)

// Arguments reduces each command line in decoded JSON to its program and the names of its flags, because any other word can be a password.
func Arguments(value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			Arguments(item)
		}
	case map[string]any:
		for name, field := range v {
			words, isList := field.([]any)
			if isList && (name == "command" || name == "args") {
				keepNames(words, name == "command")
			} else {
				Arguments(field)
			}
		}
	}
}

func keepNames(words []any, beginsWithProgram bool) {
	for i, item := range words {
		word, _ := item.(string)

		name := flagName
		if i == 0 && beginsWithProgram && !strings.HasPrefix(word, "-") {
			name = program
		}

		kept := name.FindString(word)
		if kept != word && word != Mark {
			words[i] = kept + Mark
		}
	}
}
