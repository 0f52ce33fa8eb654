package urltext

import (
	"strings"
	"testing"
)

func TestMask(t *testing.T) {
	for text, want := range map[string]string{
		"http://proxy:3128":                    "http://proxy:3128",
		"http://ana:first@proxy:3128":          "http://ana:xxxxx@proxy:3128",
		"ana:first@proxy:3128":                 "ana:xxxxx@proxy:3128",
		"http://token@proxy":                   "http://xxxxx@proxy",
		"http://ana:first#second@proxy":        "http://ana:xxxxx@proxy",
		"http://ana:a/b?c@d%e f://g@proxy":     "http://ana:xxxxx@proxy",
		"http://http://ana:first#second@proxy": "http://http://ana:xxxxx@proxy",
	} {
		if got := Mask(text); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}

func TestParseProxy(t *testing.T) {
	for text, want := range map[string]string{
		"proxy:3128":                        "http://proxy:3128",
		"[::1]:3128":                        "http://[::1]:3128",
		"socks5://proxy/":                   "socks5://proxy/",
		"ana:first@proxy:3128":              "http://ana:first@proxy:3128",
		"http://ana:first@second@proxy":     "http://ana:first%40second@proxy",
		"https://ana:first%23second@proxy/": "https://ana:first%23second@proxy/",
	} {
		if got, err := ParseProxy(text); err != nil || got.String() != want {
			t.Errorf("%s became %v (%v), want %s", text, got, err, want)
		}
	}
}

func TestParseProxyRefusesAnUnencodedPassword(t *testing.T) {
	// After digits, which look like a port, the URL parses.
	for _, password := range []string{"first#second", "first/second", "first?second", "first%second", "first second", "12#second", "12/second", "?second"} {
		for _, scheme := range []string{"", "http://"} {
			got, err := ParseProxy(scheme + "ana:" + password + "@proxy:3128")
			if err == nil || strings.Contains(err.Error(), "second") {
				t.Errorf("the password %q gave %v and the error %v", password, got, err)
			}
		}
	}
}
