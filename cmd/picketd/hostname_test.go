package main

import (
	"strings"
	"testing"
)

func TestInvalidHostnameIsReportedAsTheHostname(t *testing.T) {
	for _, hostname := range []string{"web_01", strings.Repeat("a", 64)} {
		problems := func(file string) []string {
			s := testSource(t)
			s.hostname = func() (string, error) { return hostname, nil }
			return problemStrings(s.resolve(fileContent{path: "picketd.yaml", data: []byte(file)}).problems)
		}
		got := problems("log: {level: info}")
		if len(got) != 1 || !strings.HasPrefix(got[0], `hostname: "`+hostname+`"`) || !strings.Contains(got[0], "hostnamectl set-hostname, or set node.name") {
			t.Errorf("without node.name: got %q, want one error about the hostname, with both fixes", got)
		}
		if got := problems("node: {name: web-01}"); len(got) > 0 {
			t.Errorf("with a valid node.name: got %q", got)
		}
		if got := problems("node: {name: " + hostname + "}"); len(got) == 0 || !strings.HasPrefix(got[0], "picketd.yaml:1: node.name: ") {
			t.Errorf("with the hostname as node.name: got %q, want an error about the key", got)
		}
	}
}
