package convert

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/sirupsen/logrus"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/text/shortlist"
)

// unsetWarning is compose-go's warning for a variable that is not set. In an env file, the name may be the end of a password.
var unsetWarning = regexp.MustCompile(`^The "(.*)" variable is not set`)

// maxUnsetLines limits the line numbers in a warning.
const maxUnsetLines = 10

// hideUnsetNames collects compose-go's warnings while it parses an env file. The returned function logs one warning with their lines.
func hideUnsetNames(path string, text []byte) (report func()) {
	names, hooks := unsetNames{sets.New[string]()}, logrus.LevelHooks{}
	hooks.Add(names)
	previous := logrus.StandardLogger().ReplaceHooks(hooks)
	return func() {
		logrus.StandardLogger().ReplaceHooks(previous)
		if names.Len() > 0 {
			logrus.Warnf("%s: a value in line %s refers to a variable that is not set, so that part is empty. Set the variable, or put the "+
				"value in single quotes to keep its $", path, shortlist.Sentence.Join(names.linesIn(text), maxUnsetLines))
		}
	}
}

type unsetNames struct{ sets.Set[string] }

func (unsetNames) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

func (n unsetNames) Fire(entry *logrus.Entry) error {
	if match := unsetWarning.FindStringSubmatch(entry.Message); match != nil {
		n.Insert(match[1])
	}
	return nil
}

// linesIn returns the numbers of the lines that refer to one of the names.
func (n unsetNames) linesIn(text []byte) (numbers []string) {
	for i, line := range strings.Split(string(text), "\n") {
		isComment := strings.HasPrefix(strings.TrimSpace(line), "#")
		if isComment || !n.HasAny(referencesIn(line)...) {
			continue
		}
		numbers = append(numbers, strconv.Itoa(i+1))
	}
	return numbers
}
