package anomaly

import (
	"regexp"
	"strings"
	"sync"
	"unicode"
)

// level is what a line of a log looks like.
type level uint8

const (
	levelUnknown level = iota
	levelDebug
	levelInfo
	levelWarning // or the line has no level, but a word such as "error"
	levelError   // or worse, by the line's own statement
)

var (
	// letterLevel matches a level of one letter, as in "E0102 15:04:05" or "E! message".
	letterLevel = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:([DIWEF])\d{4} |(?:\S+ ){0,2}([DIWE])! )`) })
	colorCodes  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\x1b\[[0-9;:]*m`) })
)

// levelOf returns the level that a line states in a letter, before its message or in a field. Otherwise it guesses from the words.
func levelOf(line string) (kind level, isStated bool) {
	line = colorCodes().ReplaceAllString(line, "")
	if stated := statedLevel(line); stated != levelUnknown {
		return stated, true
	}
	return guessLevel(strings.ToLower(line)), false
}

func statedLevel(line string) level {
	if m := letterLevel().FindStringSubmatch(line); m != nil {
		return map[string]level{"D": levelDebug, "I": levelInfo, "W": levelWarning, "E": levelError, "F": levelError}[m[1]+m[2]]
	}
	if stated := levelOfHeader(line); stated != levelUnknown {
		return stated
	}
	return levelOfField(strings.ToLower(line))
}

// levelOfHeader finds a level among the time, the names and the numbers that precede a message, as in "12:00:00 [main] ERROR message".
// The header ends at a field, at a quotation mark, or at the second of two words in a row.
func levelOfHeader(line string) level {
	for column := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == '\t' || r == '|' }) {
		if stated := levelNamed(strings.TrimSpace(column)); stated != levelUnknown {
			return stated
		}
		followsWord := false
		for token := range strings.FieldsSeq(strings.ReplaceAll(column, "][", "] [")) {
			isWord := !strings.ContainsFunc(token, isNoLetter)
			if strings.ContainsAny(token, `="`) || (followsWord && isWord) {
				return levelUnknown
			}
			if stated := levelOfToken(token); stated != levelUnknown && !followsWord {
				return stated
			}
			followsWord = isWord
		}
	}
	return levelUnknown
}

// levelOfToken accepts a name that is marked as a level: "ERROR", "[error]", "<error>" or "error:".
func levelOfToken(token string) level {
	if token == "[alert]" { // in other forms, it is the finding of a security agent that works
		return levelError
	}
	bare := strings.TrimLeft(token, "[<")
	name, rest := cutWord(bare)
	isMarked := name == strings.ToUpper(name)
	switch {
	case rest == "":
	case strings.ContainsAny(rest[:1], "]>"), rest == ":":
		isMarked = true
	case !strings.ContainsAny(rest[:1], ":["): // "ERROR:root:message" and "ERRO[0012]" have a level, but "ERROR_COUNT" has none
		return levelUnknown
	}
	if !isMarked {
		return levelUnknown
	}
	return levelNamed(name)
}

// levelOfField finds a level in a line of logfmt or JSON, which must be in lower case.
func levelOfField(line string) level {
	for i := range len(line) {
		if line[i] != '=' && line[i] != ':' {
			continue
		}
		key := strings.TrimSuffix(line[:i], `"`)
		switch key[strings.LastIndexAny(key, " \t\"{,@")+1:] {
		case "level", "lvl", "levelname", "log.level", "severity":
			if name, _ := cutWord(strings.TrimLeft(line[i+1:], ` "`)); levelNamed(name) != levelUnknown {
				return levelNamed(name)
			}
		}
	}
	return levelUnknown
}

// guessLevel lets the first word decide that indicates a level. The line must be in lower case.
func guessLevel(line string) level {
	isSeparator := func(r rune) bool { return isNoLetter(r) && !strings.ContainsRune("_/", r) } // names and paths are one word
	for word := range strings.FieldsFuncSeq(line, isSeparator) {
		switch word {
		case "exception", "failed", "failure", "cannot", "unable", "refused", "denied", "rejected", "unauthorized", "forbidden", "unreachable":
			return levelWarning
		}
		if named := levelNamed(word); named != levelUnknown {
			return min(named, levelWarning)
		}
	}
	return levelUnknown
}

func levelNamed(name string) level {
	switch strings.ToLower(name) {
	case "debug", "debu", "dbg", "trace", "trac", "trc":
		return levelDebug
	case "info", "inf", "notice":
		return levelInfo
	case "warning", "warn", "wrn":
		return levelWarning
	case "error", "erro", "err", "severe", "critical", "crit", "emerg", "fatal", "panic":
		return levelError
	}
	return levelUnknown
}

// cutWord returns the letters at the start of a text, and the rest.
func cutWord(text string) (word, rest string) {
	rest = strings.TrimLeftFunc(text, unicode.IsLetter)
	return text[:len(text)-len(rest)], rest
}

func isNoLetter(r rune) bool { return !unicode.IsLetter(r) }
