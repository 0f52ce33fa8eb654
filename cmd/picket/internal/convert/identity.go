package convert

import (
	"os"
	"regexp"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
)

// One service runs on many hosts. This file finds the values that were meant for one host, or that Swarm would fill in for each host.

const (
	hostTemplate = "{{.Node.Hostname}}"
	// nodeNameVariable has the host's name, for the variables and arguments that have hostTemplate in a longer text.
	nodeNameVariable = "PICKET_NODE_NAME"
	useHostTemplate  = "To give the daemon each host's own name, write " + hostTemplate + " in a variable or an argument"
)

var (
	nodeTemplate  = regexp.MustCompile(`\{\{-?\s*\.Node\.Hostname\s*-?\}\}`)
	swarmTemplate = regexp.MustCompile(`\{\{[^}]*\.(Node|Service|Task)\.[^}]*\}\}`)
)

func nodeName() *corev1.EnvVarSource {
	return &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "spec.nodeName"}}
}

// warnOfIdentity reports a text that gives all hosts the same identity. subject names the text.
func (c *converter) warnOfIdentity(key, subject, text string) {
	if template := swarmTemplate.FindString(text); template != "" {
		c.warn("%s: %s has %s, which every host gets as text. %s", c.spell(key), subject, template, useHostTemplate)
	}
	if hasThisMachine(text) {
		c.warn("%s: %s has the name of this machine, on every host. %s", c.spell(key), subject, useHostTemplate)
	}
}

// hasThisMachine reports whether a text has a word from $(hostname) or $HOSTNAME.
func hasThisMachine(text string) bool {
	name, word := thisMachine()
	return word != nil && strings.Contains(text, name) && word.MatchString(text)
}

// thisMachine returns the short name of this machine, and a pattern for that word. The pattern is nil if the name identifies no machine.
var thisMachine = sync.OnceValues(func() (string, *regexp.Regexp) {
	name, err := os.Hostname()
	short, _, _ := strings.Cut(name, ".")
	if err != nil || short == "" || short == "localhost" {
		return "", nil
	}
	return short, regexp.MustCompile(`(^|[^[:alnum:]])` + regexp.QuoteMeta(short) + `($|[^[:alnum:]])`)
})

// isThisMachine reports whether a value is the result of $(hostname).
func isThisMachine(value string) bool {
	name, err := os.Hostname()
	return err == nil && value == name && name != "localhost"
}
