// Package urltext handles URLs that may contain a login. A password with an unencoded character such as # makes a parser fail, or take
// the password for another part of the URL. So this package finds the login in the text: it ends at the last @.
package urltext

import (
	"errors"
	"net/url"
	"regexp"
	"strings"
)

// schemePrefix also matches a repeated scheme: net/http puts http:// before the URL of a proxy that it cannot parse.
var schemePrefix = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]*://)+`)

// Mask returns a URL without its password. The URL need not be valid. A login without a password is masked as a whole, because it may be
// a token.
func Mask(text string) string {
	const masked = "xxxxx"

	end := strings.LastIndexByte(text, '@')
	if end < 0 {
		return text
	}

	scheme := schemePrefix.FindString(text)
	user, _, hasPassword := strings.Cut(text[len(scheme):end], ":")
	if !hasPassword {
		return scheme + masked + text[end:]
	}
	return scheme + user + ":" + masked + text[end:]
}

// ParseProxy parses the URL of a proxy. The default scheme is http. An error says how to correct the URL, and quotes no part of it.
func ParseProxy(text string) (*url.URL, error) {
	if !schemePrefix.MatchString(text) {
		text = "http://" + text
	}

	proxy, err := url.Parse(text)
	if err != nil || proxy.Hostname() == "" || strings.Contains(proxy.Path+proxy.RawQuery+proxy.Fragment, "@") {
		return nil, errors.New("is not a valid URL: write it as http://USER:PASSWORD@HOST:PORT, and percent-encode special characters " +
			"in the login, such as %23 for # (in a systemd unit, %%23)")
	}
	return proxy, nil
}
