package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"strings"
)

// Session authenticates the single user of a local dashboard. The link contains a token, which the browser exchanges for a cookie.
type Session struct{ token, cookie string }

// NewSession returns a session with a random token.
func NewSession() *Session { return &Session{token: rand.Text(), cookie: rand.Text()} }

const (
	pathEnter  = "/enter"
	pathData   = "/data/" // the prefix of all paths with fleet data
	cookieName = "picket-dashboard-"
)

// Path returns the path and query of the link.
func (s *Session) Path() string { return pathEnter + "?token=" + s.token }

// Guard returns a handler that requires the cookie for fleet data, and sets the cookie for requests with the token. The static pages are
// public, because a browser omits the cookie when it follows a link from another site. To prevent DNS rebinding, the Host header must be a
// loopback name or address.
func (s *Session) Guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, port, err := net.SplitHostPort(r.Host)
		if err != nil {
			host = r.Host
		}
		if ip := net.ParseIP(strings.Trim(host, "[]")); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			http.Error(w, "This dashboard accepts requests only for localhost. Open the link that picket dashboard printed.", http.StatusMisdirectedRequest)
			return
		}
		name := cookieName + port // browsers send the cookies of all ports
		if r.URL.Path == pathEnter {
			s.serveLogin(w, r, name)
			return
		}
		if cookie, err := r.Cookie(name); strings.HasPrefix(r.URL.Path, pathData) && (err != nil || !constantTimeEqual(cookie.Value, s.cookie)) {
			http.Error(w, "You are not logged in. Open the link that picket dashboard printed; it contains the login token.", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Session) serveLogin(w http.ResponseWriter, r *http.Request, name string) {
	if !constantTimeEqual(r.URL.Query().Get("token"), s.token) {
		http.Error(w, "The token in this link is not valid. Open the link that the running picket dashboard command printed.", http.StatusUnauthorized)
		return
	}
	http.SetCookie(w, &http.Cookie{Name: name, Value: s.cookie, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

// isSameOrigin reports whether a request comes from the dashboard's own pages, or from a client that is not a browser.
func isSameOrigin(r *http.Request) bool {
	unsafeRequest := *r
	unsafeRequest.Method = http.MethodPost // CrossOriginProtection allows every GET, but other sites must not read either
	return http.NewCrossOriginProtection().Check(&unsafeRequest) == nil
}
