package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// Session authenticates the single user of a local dashboard. The link contains a token, which the page stores and adds to each request
// for data (web/session.js). The session has no cookie, because browsers send a cookie to all ports of a machine.
type Session struct{ token string }

// NewSession returns a session with a random token.
func NewSession() *Session { return &Session{token: rand.Text()} }

const (
	pathEnter = "/enter"
	pathData  = "/data/" // the prefix of all paths with fleet data
)

// Path returns the path and query of the link.
func (s *Session) Path() string { return pathEnter + "?token=" + s.token }

// Guard returns a handler that requires the token for the link and for fleet data. The static pages are public, because they must load
// before they can read the stored token. To prevent DNS rebinding, the Host header must be a loopback name or address.
func (s *Session) Guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hasToken := subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("token")), []byte(s.token)) == 1

		switch {
		case !isLoopback(r.Host):
			http.Error(w, "This dashboard accepts requests only for localhost. Open the link that picket dashboard printed.", http.StatusMisdirectedRequest)
		case r.URL.Path == pathEnter && !hasToken:
			http.Error(w, "The token in this link is not valid. Open the link that the running picket dashboard command printed.", http.StatusUnauthorized)
		case r.URL.Path == pathEnter:
			page := r.Clone(r.Context())
			page.URL.Path = "/"
			next.ServeHTTP(w, page)
		case strings.HasPrefix(r.URL.Path, pathData) && !hasToken:
			http.Error(w, "You are not logged in. Open the link that picket dashboard printed; it contains the login token.", http.StatusUnauthorized)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isLoopback reports whether a Host header is a loopback name or address.
func isLoopback(header string) bool {
	host := (&url.URL{Host: header}).Hostname()
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// isSameOrigin reports whether a request comes from the dashboard's own pages, or from a client that is not a browser.
func isSameOrigin(r *http.Request) bool {
	unsafeRequest := *r
	unsafeRequest.Method = http.MethodPost // CrossOriginProtection allows every GET, but other sites must not read either
	return http.NewCrossOriginProtection().Check(&unsafeRequest) == nil
}
