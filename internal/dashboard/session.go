package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"strings"
)

// Session lets one user in, on a server of that user's own: the person with the link, which has a token. A browser gets a cookie for it.
type Session struct{ token, cookie string }

// NewSession returns a session with a random token.
func NewSession() *Session { return &Session{token: rand.Text(), cookie: rand.Text()} }

const (
	pathEnter  = "/enter"
	pathData   = "/data/" // all that is not the same everywhere is below it
	cookieName = "picket-dashboard-"
)

// Path returns what the link has after the host and port.
func (s *Session) Path() string { return pathEnter + "?token=" + s.token }

// Guard returns a handler that serves the fleet's data to browsers with the cookie, and gives the cookie to those with the token. The pages
// themselves are in every picket: whoever comes by a link in a mail gets them, and only their own requests have the cookie. Requests have to
// name this machine: a page from elsewhere whose name was made to lead here names another one.
func (s *Session) Guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, port, err := net.SplitHostPort(r.Host)
		if err != nil {
			host = r.Host
		}
		if ip := net.ParseIP(strings.Trim(host, "[]")); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			http.Error(w, "This dashboard is for localhost alone: use the link that picket dashboard has printed.", http.StatusMisdirectedRequest)
			return
		}
		name := cookieName + port // browsers send the cookies of all ports
		if r.URL.Path == pathEnter {
			s.serveLogin(w, r, name)
			return
		}
		if cookie, err := r.Cookie(name); strings.HasPrefix(r.URL.Path, pathData) && (err != nil || !constantTimeEqual(cookie.Value, s.cookie)) {
			http.Error(w, "Use the link that picket dashboard has printed: its token lets you in.", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Session) serveLogin(w http.ResponseWriter, r *http.Request, name string) {
	if !constantTimeEqual(r.URL.Query().Get("token"), s.token) {
		http.Error(w, "This link is not that of the picket dashboard that runs now: use the one that it has printed.", http.StatusUnauthorized)
		return
	}
	http.SetCookie(w, &http.Cookie{Name: name, Value: s.cookie, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

// isSameOrigin reports whether a request comes from the dashboard's own pages, or from no page at all.
func isSameOrigin(r *http.Request) bool {
	asked := *r
	asked.Method = http.MethodPost // other sites may have no answer either, and this protection lets them read
	return http.NewCrossOriginProtection().Check(&asked) == nil
}
