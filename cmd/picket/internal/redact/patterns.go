package redact

import (
	"regexp"
	"slices"
	"strings"
)

const (
	// secretWords end the names of credentials. Names such as token-file and secretName only refer to one.
	secretWords = `pass|passwd|password|passphrase|pwd|secret|token|credentials?|auth|authorization|dsn|signature|sig`
	// secretValue is a value in quotes, which may be escaped, or a word.
	secretValue = `(\\"[^"]*\\"|"(?:[^"\\]|\\.)*"|'[^']*'|["']?[^\s"']*[^\s"'\\])`
)

// pattern finds credentials in one line: they are the first group of its expression.
type pattern struct {
	// hints are in lower case. A line without any cannot match, and checking that is much faster than the expression.
	hints      []string
	expression *regexp.Regexp
}

// patterns recognizes credentials by their form and by the words before them.
type patterns struct {
	name       *regexp.Regexp // of a variable or flag whose value is a credential
	privateKey *regexp.Regexp
	inLine     []pattern
}

func newPatterns() *patterns {
	p := &patterns{
		name:       regexp.MustCompile(`(?i)^[\w.-]*(?:` + secretWords + `|key)$`),
		privateKey: regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?s:.*?-----END [A-Z ]*-----|(?:[\w+/=\s]|\\n)*)`),
	}
	add := func(hints, expression string) {
		p.inLine = append(p.inLine, pattern{strings.Fields(hints), regexp.MustCompile(expression)})
	}
	const wordHints = "pass pwd secret token credential auth dsn sig key"
	add("picket1_", `(?i)(picket1_[a-z2-7]+)`) // a join token
	add("age-secret-key-", `(AGE-SECRET-KEY-\w+)`)
	add("eyj", `(eyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*)`)                     // a JSON Web Token
	add("=", `(?:^|[^A-Za-z0-9+/])([A-Za-z0-9+/]{43}=)(?:$|[\s"',\\])`) // 32 bytes in base64, such as a gossip key
	add("@", `://([^\s/"]+)@`)                                          // the login in a URL
	add("@", `://[^\s/:@"]*:(\d*[^\d\s/"@][^\s"@]*)@`)                  // a password with a slash; digits alone are a port
	add("@tcp( @unix(", `:([^\s"]+)@(?:tcp|unix)\(`)                    // MySQL's form of a URL
	add("command", `\bcommand(?:=|":)"[^\s"]+ ((?:[^"\\]|\\.)+)"`)      // the arguments of a Job in the agent's log
	add("bearer basic", `(?i)\b(?:bearer|basic) +([\w+/=.~-]{8,})`)
	add("-u", `(?:^|\s)(?:-u|--user)[= ]+["']?[^\s:]+:([^\s"']+)`)
	add(wordHints, `(?i)(?:^|[\s"'\[])--?[\w.-]*(?:`+secretWords+`|key)(?:=|[ \t]+)`+secretValue)
	add(wordHints, `(?i)(?:`+secretWords+`|[a-z_-]key)\\?["']?[ \t]*[=:][ \t]*`+secretValue)
	return p
}

// isSecretAfter reports whether an argument is a credential, judging by the argument before it.
func (p *patterns) isSecretAfter(flag, argument string) bool {
	if flag == "-u" || flag == "--user" {
		return strings.Contains(argument, ":")
	}
	isSecretFlag := flag == "-p" || (strings.HasPrefix(flag, "-") && p.name.MatchString(flag))
	return isSecretFlag && !strings.HasPrefix(argument, "--") && !isReference(argument)
}

// isReference reports whether a value only says where a credential is, or whether one is used.
func isReference(value string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(value, prefix) }
	return value == "" || value == "true" || value == "false" || value == Mark ||
		slices.ContainsFunc([]string{"$(", "${", "/etc/", "/var/", "/run/"}, hasPrefix)
}

// replace replaces the credentials in a text by Mark, and calls found with each.
func (p *patterns) replace(text string, found func(credential string)) string {
	if strings.Contains(text, "PRIVATE KEY") {
		text = p.privateKey.ReplaceAllLiteralString(text, Mark)
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		lower := strings.ToLower(line)
		for _, pattern := range p.inLine {
			if slices.ContainsFunc(pattern.hints, func(hint string) bool { return strings.Contains(lower, hint) }) {
				line = pattern.replace(line, found)
			}
		}
		out.WriteString(line)
	}
	return out.String()
}

func (p pattern) replace(line string, found func(credential string)) string {
	var out strings.Builder
	copied := 0
	for _, match := range p.expression.FindAllStringSubmatchIndex(line, -1) {
		credential := strings.Trim(line[match[2]:match[3]], `\"'`)
		if isReference(credential) || strings.HasPrefix(credential, "--") {
			continue
		}
		found(credential)
		if _, password, isLogin := strings.Cut(credential, ":"); isLogin {
			found(password)
		}
		out.WriteString(line[copied:match[2]] + Mark)
		copied = match[3]
	}
	return out.String() + line[copied:]
}
