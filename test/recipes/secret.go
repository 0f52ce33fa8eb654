package recipes

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
)

// Search returns a shell command that lists the files below the directories that contain a value: raw, in base64, or twice in base64. It
// stays on the file systems of the directories, and fails if it cannot read a file that still exists: containerd removes snapshots in the
// background. The value has at least 16 letters and digits.
func Search(value string, dirs ...string) string {
	patterns := append(inBase64(value), value)
	patterns = append(patterns, inBase64(base64.StdEncoding.EncodeToString([]byte(value[:len(value)/3*3])))...)
	search := `has() { grep -sF -e ` + strings.Join(patterns, " -e ") + ` "$@"; }; ` +
		`has -l "$@" || test $? = 1 || for f; do has -q "$f" || test $? = 1 || ! test -e "$f" || { echo "cannot read $f" >&2; exit 1; }; done`
	// Consecutive hard links to one file are searched once: busybox has hundreds.
	const dropLinks = `last=; for f; do shift; [ "$f" -ef "$last" ] || set -- "$@" "$f"; last=$f; done; `
	return fmt.Sprintf(`find %s -xdev -ignore_readdir_race -type f \( -links 1 -exec sh -c '%s' sh {} + -o -exec sh -c '%s' sh {} + \)`,
		strings.Join(dirs, " "), search, dropLinks+search)
}

// inBase64 returns the three forms that a value can take within a longer text in base64.
func inBase64(value string) (forms []string) {
	for offset := range 3 {
		part := value[offset:]
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(part[:len(part)/3*3])))
	}
	return forms
}

var (
	logLevel   = regexp.MustCompile(`\blevel=[A-Z]+\b`)
	levelWords = regexp.MustCompile(`(?im)^.*(level|raise|finish-upgrade|upgrade pending).*$`)
)

// LevelMentions returns the lines of a text that mention fleet levels, which the user of a new fleet need not know.
func LevelMentions(text string) []string {
	return levelWords.FindAllString(logLevel.ReplaceAllString(text, ""), -1)
}
