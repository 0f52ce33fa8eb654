package joincmd

import (
	"strings"
	"testing"
	"time"
)

func TestTokenFlagsAreChecked(t *testing.T) {
	for want, o := range map[string]tokenOptions{
		"every token must expire": {},
		"requires --dir":          {ttl: time.Hour, door: "a"},
		"cannot be combined":      {ttl: time.Hour, door: "a", dir: "d", ephemeral: true},
		"--reinstall":             {ttl: time.Hour, host: "a", reinstall: true},
		"only for --door":         {ttl: time.Hour, addresses: []string{"10.0.0.1"}},
		"not a valid host name":   {ttl: time.Hour, host: "Host_1"},
		"--address":               {ttl: time.Hour, door: "a", dir: "d", addresses: []string{"a b"}},
		"one line":                {ttl: time.Hour, description: "a\nb"},
	} {
		if err := o.validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
}
