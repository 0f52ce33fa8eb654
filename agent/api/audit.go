package api

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/sys/listener"
)

// Every request that may change something, downloads a backup or reveals Secret data logs one "audit" line with the caller, source address,
// object and result. The audit wraps all handlers, so that none can omit it. Exec, attach and port-forward log one line at the start and
// one at the end. Anonymous callers are not logged, but every refused impersonation is. The log never contains Secret data or an exec's
// arguments. For pods, every 403 is logged too, within a budget (podbudget.go), but not their permitted writes: most are heartbeats.

// auditEntry collects the fields of one request's audit line. It wraps the ResponseWriter to capture the status code.
type auditEntry struct {
	http.ResponseWriter
	log      *slog.Logger
	call     *call
	budget   *podBudget // limits the lines of a pod; nil for other callers
	code     int        // 0 until the response begins
	written  bool
	upgraded time.Time // when the connection became a stream; zero for ordinary requests
}

// serveAudited serves an authenticated request and writes its audit lines, if any.
func (s *Server) serveAudited(w http.ResponseWriter, c *call) (err error) {
	c.parsePath()
	c.setVerb()
	if !c.isWrite() && !c.isSecret() {
		return s.dispatch(w, c)
	}
	r := &auditEntry{ResponseWriter: w, log: s.audit, call: c}
	err = errors.New("the handler panicked")
	defer func() { r.logCompletion(err) }()
	err = s.dispatch(r, c)
	return err
}

// auditRefusal logs a request that was refused before routing, for example for a forbidden impersonation.
func (s *Server) auditRefusal(c *call, err error) {
	c.parsePath()
	c.setVerb()
	(&auditEntry{log: s.audit, call: c}).logOnce(err)
}

// isWrite reports whether the request asks for a change, or for a route with the data of Secrets, such as a backup.
func (c *call) isWrite() bool {
	return !c.isReview() && !c.user.anonymous && (!slices.Contains(readVerbs, c.verb) || c.isSecretPath())
}

func (c *call) isReview() bool     { return c.resource != nil && c.resource.Table == nil }
func (c *call) isSecret() bool     { return c.resource != nil && c.resource.Kind == "Secret" }
func (c *call) isSecretPath() bool { return c.resource == nil && isSecretRoute(c.URL.Path) }

// skipsAudit reports whether a request needs no audit line: a dry run, a permitted read of Secrets without their data, or a permitted write
// of an Event, or of a Lease by a pod, which clients send every few seconds. A user's write of a Lease can take a daemon's leadership.
func (c *call) skipsAudit(err error) bool {
	switch {
	case c.isSecret() && c.revealsSecretData():
		return false
	case c.isSecret() && !c.isWrite():
		return !apierrors.IsForbidden(err)
	case c.isStoredLease() && c.user.pod() == nil:
		return c.dryRun
	}
	return c.dryRun || (c.resource != nil && c.isForKeeper() && !apierrors.IsForbidden(err))
}

func (r *auditEntry) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func (r *auditEntry) WriteHeader(code int) {
	r.code = code
	if r.call.verb == verbWatch {
		r.logOnce(nil) // a watch may last for days
	}
	r.ResponseWriter.WriteHeader(code)
}

func (r *auditEntry) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err == nil {
		r.code = http.StatusSwitchingProtocols
		r.logOnce(nil)
		r.upgraded = time.Now()
	}
	return conn, rw, err
}

// logCompletion logs a finished request. For a stream this is the second line, with the duration and, if known, the exit code.
func (r *auditEntry) logCompletion(err error) {
	if r.upgraded.IsZero() {
		r.logOnce(err)
		return
	}
	attrs := []any{"seconds", time.Since(r.upgraded).Round(time.Millisecond).Seconds()}
	if r.call.exitCode != nil {
		attrs = append(attrs, "exitCode", *r.call.exitCode)
	}
	lost := r.call.lostPermission()
	if lost != nil && err == nil {
		attrs = append(attrs, "error", lost.Error())
	}
	r.written = false
	r.logOnce(err, attrs...)
}

func (r *auditEntry) logOnce(err error, more ...any) {
	c := r.call
	if r.written || c.skipsAudit(err) {
		return
	}
	r.written = true
	attrs := append(c.user.logAttrs(), c.sourceAttr(), "verb", c.verb)
	attrs = append(attrs, c.targetAttrs()...)
	if err != nil {
		status := response.StatusOf(err)
		r.code = int(status.Code)
		if c.isSecret() || c.isSecretPath() {
			status.Message = string(status.Reason) // the message may contain the values
		}
		attrs = append(attrs, "error", status.Message)
	}
	if c.dryRun {
		attrs = append(attrs, "dryRun", true)
	}
	if r.budget != nil && !r.budget.admitLine(err != nil, attrs) {
		return
	}
	r.log.Info("audit", append(append(attrs, "code", r.code), more...)...)
}

// targetAttrs returns the log attributes for the object or path of the request.
func (c *call) targetAttrs() []any {
	if c.resource == nil {
		return append([]any{"path", c.URL.Path}, c.audited...)
	}
	attrs := []any{"resource", c.resourceName(), "namespace", c.namespace, "name", c.name}
	query := c.URL.Query()
	command, _, _ := strings.Cut(query.Get("command"), " ") // only the first word: the arguments may be secrets
	for _, a := range [][2]string{
		{"labelSelector", query.Get("labelSelector")},
		{"fieldSelector", query.Get("fieldSelector")},
		{"container", cmp.Or(c.container, query.Get("container"))},
		{"command", command},
	} {
		if a[1] != "" {
			attrs = append(attrs, a[0], a[1])
		}
	}
	return append(attrs, c.audited...)
}

// sourceAttr returns the log attribute for the origin of the request.
func (c *call) sourceAttr() slog.Attr {
	if p, ok := c.Context().Value(socketPeerKey{}).(socketPeer); ok {
		return slog.Group("from", p.logAttrs()...)
	}
	return slog.Group("from", "address", c.RemoteAddr)
}

// socketPeer is the process at the other end of the unix socket.
type socketPeer struct {
	pid     int32
	uid     uint32
	process string
	// login is the user who logged in, before any sudo; "" if there is no login session or it is unknown.
	login string
}

type socketPeerKey struct{}

// peerOf returns the credentials of the connected process. Unknown fields stay empty.
func peerOf(conn net.Conn) (p socketPeer) {
	cred, err := listener.PeerOf(conn)
	if err != nil {
		return p
	}
	p.pid, p.uid = cred.Pid, cred.Uid
	proc := fmt.Sprintf("/proc/%d/", cred.Pid)
	name, _ := os.ReadFile(proc + "comm") // empty if the process has exited
	login, _ := os.ReadFile(proc + "loginuid")
	p.process = strings.TrimSpace(string(name))
	if uid := strings.TrimSpace(string(login)); uid != strconv.FormatUint(1<<32-1, 10) {
		p.login = uid
	}
	return p
}

func (p socketPeer) logAttrs() []any {
	attrs := []any{"uid", p.uid, "user", userName(strconv.FormatUint(uint64(p.uid), 10)), "pid", p.pid, "process", p.process}
	if p.login != "" {
		attrs = append(attrs, "login", userName(p.login))
	}
	return attrs
}

// userName returns the name of a user id, or the id itself when the user has no name.
func userName(uid string) string {
	if u, err := user.LookupId(uid); err == nil {
		return u.Username
	}
	return uid
}
