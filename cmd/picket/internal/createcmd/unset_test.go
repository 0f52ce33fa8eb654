package createcmd

import (
	"strings"
	"testing"
)

// What follows a $ in a password is read as the name of a variable.
func TestWarningsDoNotQuoteEnvFiles(t *testing.T) {
	const variables, service = "# $hunter2\nA=1\nDB_PASS=pw$hunter2\n", "services: {a: {image: i, command: [$LEVEL]}}"
	for file, files := range map[string]map[string]string{
		".env":     {"compose.yaml": service},
		"db.env":   {"compose.yaml": "services: {a: {image: i, command: [$LEVEL], env_file: db.env}}"},
		"sub/.env": {"compose.yaml": "include: [sub/a.yaml]", "sub/a.yaml": service},
	} {
		files[file] = variables
		_, advice, err := convertIn(t, files, "--from-compose=compose.yaml")
		if err != nil || strings.Contains(advice, "hunter2") || !strings.Contains(advice, file+": a value in line 3 refers") {
			t.Errorf("%s: %v\n%s", file, err, advice)
		}
		if !strings.Contains(advice, `"LEVEL" variable is not set`) {
			t.Errorf("%s: the variable of the compose file is not reported:\n%s", file, advice)
		}
	}
}
