package manifest

import (
	"fmt"
	"strings"
	"testing"
)

func TestDecodeLimits(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n"
	expands := "---\napiVersion: example.com/v1\nkind: Other\na: &a " + strings.Repeat("x", 10_000) + "\nb: [" + strings.Repeat("*a,", 300) + "]\n"
	for _, tt := range []struct{ name, text, want string }{
		{"binary data", secret + "stringData: {key: !!binary /wAB}\n", "a.yaml:4: a !!binary value is not UTF-8 text"},
		{"binary text", secret + "stringData: {key: !!binary dGV4dA==}\n", ""},
		{"a text with many commas", secret + "stringData:\n  key: |\n    " + strings.Repeat("1,", 500_000) + "\n", ""},
		{"a quantity", strings.Replace(webYAML, "image: busybox\n", "image: busybox\n        resources: {limits: {cpu: '1e-9999'}}\n", 1), `the quantity in "cpu" is out of range`},
		{"a long list", strings.Replace(secret, "name: a", "name: a, finalizers: ["+strings.Repeat("a,", 5001)+"]", 1), "more than 5000 items"},
		{"documents that expand together", strings.Repeat(expands, 100), "split it into several files"},
		{"many documents", strings.Repeat(`{"apiVersion":"example.com/v1","kind":"Other"}`, 50_001), "more than 50000 documents"},
	} {
		if _, err := Decode("a.yaml", []byte(tt.text)); (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %.300v, want %q", tt.name, err, tt.want)
		}
	}
}
