// Package redact removes credentials from API objects and texts that leave the fleet. It combines three methods: it empties the fields that
// often hold credentials, it removes known values wherever they appear, and it removes what looks like a credential.
package redact

import (
	"cmp"
	"encoding/base64"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Mark replaces what was removed.
const Mark = "[REDACTED]"

const (
	// minValue is the length of the shortest value that is searched for. Shorter values would match ordinary words and numbers.
	minValue = 6
	// minLine is the same for one line of a value with several lines, which is often an ordinary configuration file.
	minLine = 16
	// maxValue bounds the memory for one value. Only the beginning of a longer value is searched for.
	maxValue = 4096
)

// Redactor redacts objects and texts. It removes a known value only from what it gets after it has learned the value. It is not safe for
// concurrent use.
type Redactor struct {
	patterns *patterns
	known    map[string]bool
	replacer *strings.Replacer // of known; nil if it is outdated
}

// New returns a Redactor that knows no values.
func New() *Redactor { return &Redactor{patterns: newPatterns(), known: map[string]bool{}} }

// LearnSecret learns a value of a Secret: the whole value, its lines, and the credentials in it.
func (r *Redactor) LearnSecret(value string) {
	r.learn(value)
	r.learn(strings.TrimSpace(value))
	for line := range strings.Lines(value) {
		// The first and last line of PEM are no secret, and the pattern for private keys needs them.
		line = strings.TrimSpace(line)
		if len(line) >= minLine && !strings.HasPrefix(line, "-----") {
			r.known[line[:min(len(line), maxValue)]], r.replacer = true, nil
		}
	}
	r.LearnText(value)
}

// LearnText learns what looks like a credential in a text, such as a configuration file.
func (r *Redactor) LearnText(text string) { r.patterns.replace(text, r.learn) }

// learn learns a value in the encodings that programs print.
func (r *Redactor) learn(value string) {
	if len(value) < minValue || strings.Contains(value, Mark) {
		return
	}
	quoted := strconv.Quote(value)
	for _, form := range []string{value, quoted[1 : len(quoted)-1], url.QueryEscape(value), base64.RawStdEncoding.EncodeToString([]byte(value))} {
		form = form[:min(len(form), maxValue)]
		if !r.known[form] {
			r.known[form], r.replacer = true, nil
		}
	}
}

// Text returns a text without known values and without what looks like a credential.
func (r *Redactor) Text(text string) string {
	if r.replacer == nil {
		r.replacer = newReplacer(r.known)
	}
	redacted := r.replacer.Replace(text)
	if redacted != text { // a known value, such as "password", may have been the word by which a pattern recognizes another credential
		found := map[string]bool{}
		r.patterns.replace(text, func(credential string) { found[credential] = len(credential) >= minValue })
		redacted = newReplacer(found).Replace(redacted)
	}
	return r.patterns.replace(redacted, func(string) {})
}

func newReplacer(values map[string]bool) *strings.Replacer {
	var pairs []string
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) } // one value may be the beginning of another
	for _, value := range slices.SortedFunc(maps.Keys(values), longestFirst) {
		if values[value] {
			pairs = append(pairs, value, Mark)
		}
	}
	return strings.NewReplacer(pairs...)
}

// Object redacts decoded JSON in place, and learns the credentials in its environment variables and arguments.
func (r *Redactor) Object(object map[string]any) {
	r.emptyFields(object)
	r.redactStrings(object)
}

func (r *Redactor) emptyFields(value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			r.emptyFields(item)
		}
	case map[string]any:
		delete(v, "managedFields") // no secret, but long
		for name, field := range v {
			list, _ := field.([]any)
			switch name {
			case "env", "httpHeaders":
				r.emptyValues(list)
			case "command", "args":
				r.emptyArguments(list)
			case "annotations":
				annotations, _ := field.(map[string]any)
				emptyAnnotations(annotations)
				r.emptyQuery(annotations, "prometheus.io/path")
			case "httpGet":
				request, _ := field.(map[string]any)
				r.emptyQuery(request, "path")
				r.emptyFields(field)
			default:
				r.emptyFields(field)
			}
		}
	}
}

// emptyValues removes all values from a list of names and values, because a name does not show whether its value is secret.
func (r *Redactor) emptyValues(list []any) {
	for _, item := range list {
		pair, _ := item.(map[string]any)
		name, _ := pair["name"].(string)
		if value, ok := pair["value"].(string); ok {
			if r.patterns.name.MatchString(name) && !isReference(value) {
				r.learn(value)
			}
			r.LearnText(value)
			pair["value"] = Mark
		}
	}
}

// emptyQuery removes the query from the path in a field, because any parameter can be a token.
func (r *Redactor) emptyQuery(fields map[string]any, name string) {
	value, _ := fields[name].(string)
	if path, query, ok := strings.Cut(value, "?"); ok {
		r.learn(query)
		fields[name] = path + "?" + Mark
	}
}

// emptyArguments removes the values of flags such as --password. Unlike in a text, such a value ends only with its argument.
func (r *Redactor) emptyArguments(list []any) {
	previous := ""
	for i, item := range list {
		argument, _ := item.(string)
		name, value, assigns := strings.Cut(argument, "=")
		switch {
		case r.patterns.isSecretAfter(previous, argument):
			r.learn(argument)
			list[i] = Mark
		case assigns && r.patterns.name.MatchString(name) && value != "" && !isReference(value):
			r.learn(value)
			r.LearnText(argument) // it may be a shell script that begins with an assignment
			list[i] = name + "=" + Mark
		default:
			r.LearnText(argument)
		}
		previous = argument
	}
}

// emptyAnnotations keeps only the values of annotations with a known meaning. Other tools store whole manifests and logins in theirs.
func emptyAnnotations(annotations map[string]any) {
	for name := range annotations {
		domain, _, _ := strings.Cut(name, "/")
		harmless := slices.Contains(harmlessAnnotations, domain) || slices.Contains(harmlessAnnotations, name)
		if !harmless || slices.Contains(sensitiveAnnotations, name) {
			annotations[name] = Mark
		}
	}
}

// sensitiveAnnotations are the exceptions in the harmless domains.
var sensitiveAnnotations = []string{
	"picket.io/config",                                  // hashes of Secrets
	"picket.io/overrides",                               // environment variables, arguments and headers
	"picket.io/reboot-before", "picket.io/reboot-after", // shell commands
}

// harmlessAnnotations has domains and whole names.
var harmlessAnnotations = []string{
	"picket.io", "prometheus.io", "meta.helm.sh", "container.apparmor.security.beta.kubernetes.io", "deprecated.daemonset.template.generation",
	"kubectl.kubernetes.io/restartedAt", "kubectl.kubernetes.io/default-container",
}

func (r *Redactor) redactStrings(value any) any {
	switch v := value.(type) {
	case string:
		return r.Text(v)
	case []any:
		for i := range v {
			v[i] = r.redactStrings(v[i])
		}
	case map[string]any:
		for name := range v {
			v[name] = r.redactStrings(v[name])
		}
	}
	return value
}
