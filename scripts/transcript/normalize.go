package transcript

import (
	"regexp"
	"strings"
)

// replacements mask the output that differs between runs. They are applied in order.
var replacements = []struct {
	pattern *regexp.Regexp
	name    string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)`), "TIME"},
	{regexp.MustCompile(`[A-Z][a-z]{2}, \d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d [+-]\d{4}`), "TIME"},
	{regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`), "UID"},
	{regexp.MustCompile(`sha256:[0-9a-f]{64}`), "sha256:DIGEST"},
	{regexp.MustCompile(`containerd://\S+`), "containerd://CONTAINER"},
	{regexp.MustCompile(`(resourceVersion"?: )"\d+"`), `${1}"VERSION"`},
	{regexp.MustCompile(`([gG]eneration: )\d+`), "${1}GENERATION"},
	{regexp.MustCompile(`((?:gossip-keys|authorities|certified-by): )[0-9a-f]{8}\b`), "${1}KEYS"},
	{regexp.MustCompile(`\b10\.\d+\.\d+\.\d+\b`), "IP"},
	// Random name suffixes have no vowels (apimachinery's util/rand): five letters for a pod, up to ten for a revision.
	{regexp.MustCompile(`-[bcdfghjklmnpqrstvwxz2456789]{5}\b`), "-POD"},
	{regexp.MustCompile(`-POD\.[0-9a-f]{16}\b`), "-POD.EVENT"},
	{regexp.MustCompile(`(-|=|revision |hash: )[bcdfghjklmnpqrstvwxz2456789]{6,10}\b`), "${1}HASH"},
	// Since Kubernetes 1.35, a pod has the zone label of its Node. The pods in the recorded sessions lack it.
	{regexp.MustCompile(`(controller-revision-hash(?:=|: )HASH)(?:,|\n +)topology\.kubernetes\.io/zone(?:=|: )\w+`), "$1"},
	// Ages in table cells; applied twice, because adjacent cells share a separator.
	{age, "${1}AGE${4}"},
	{age, "${1}AGE${4}"},
	// kubectl logs this if its wait condition is met while it is still reading.
	{regexp.MustCompile(`(?m)^I\d{4} .*reflector\.go.*context canceled.*\n?`), ""},
	// Column widths depend on the content.
	{regexp.MustCompile(`(\S) {2,}`), "$1  "},
	{regexp.MustCompile(`(?m)[ \t]+$`), ""},
}

var age = regexp.MustCompile(`(?m)(^|  |\(|\t)((\d+[dhms]){1,2}|<invalid>)( ago| \(x\d+ over|  |$|\t)`)

// Normalize replaces the values that vary between runs with placeholders.
func Normalize(output string) string {
	for _, v := range replacements {
		output = v.pattern.ReplaceAllString(output, v.name)
	}
	return strings.ReplaceAll(output, "\t", "  ")
}
