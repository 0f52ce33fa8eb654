package admission

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

const (
	maxRequestSize = 4 << 10
	readTimeout    = 10 * time.Second
)

var statusCodes = map[join.Reason]int{
	join.ReasonInvalid: http.StatusBadRequest, join.ReasonClock: http.StatusBadRequest,
	join.ReasonUnknown: http.StatusUnauthorized, join.ReasonExpired: http.StatusUnauthorized,
	join.ReasonNameTaken: http.StatusConflict, join.ReasonRateLimited: http.StatusTooManyRequests, join.ReasonUnavailable: http.StatusServiceUnavailable,
}

// attempt is one request to join, and what its audit line shows.
type attempt struct {
	remote string
	token  string // the ID; "" if the request has none
	name   string
}

// ServeJoin implements api.Joins. It writes an audit line for every request within the rate limits, and counts the other requests.
func (m *Manager) ServeJoin(w http.ResponseWriter, r *http.Request, audit *slog.Logger) {
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(readTimeout)) // unsupported only by test recorders
	var request join.Request
	valid := r.Method == http.MethodPost && json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestSize)).Decode(&request) == nil
	if valid {
		_ = rc.SetReadDeadline(time.Time{}) // it would cancel the request
	}
	a := &attempt{remote: r.RemoteAddr}
	response, err := m.handle(r.Context(), a, request, valid)
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Connection", "close") // unauthenticated clients may not keep a connection
	if err == nil {
		cert, _ := pki.Pair{Cert: response.Certificate}.Leaf() // admit has created or checked it
		a.log(audit, "door", len(response.Sealed) > 0, "serial", pki.Serial(cert), "code", http.StatusOK)
		_ = json.NewEncoder(w).Encode(response) // the host retries if this fails
		return
	}
	refusal := join.Errorf(join.ReasonUnavailable, "%v", err)
	errors.As(err, &refusal)
	refusal.Time = time.Now()
	m.logRefusal(audit, a, refusal)
	w.WriteHeader(statusCodes[refusal.Reason])
	_ = json.NewEncoder(w).Encode(refusal)
}

// handle checks the token before anything else: a caller without a valid token learns nothing about the fleet.
func (m *Manager) handle(ctx context.Context, a *attempt, r join.Request, wellFormed bool) (*join.Response, error) {
	if join.IsID(r.Token) {
		a.token = r.Token
	}
	switch _, err := m.authenticate(r); {
	case err != nil && !m.limits.allowInvalid(a.remote):
		return nil, join.Errorf(join.ReasonRateLimited, "too many requests without a valid token: %v", err)
	case err == nil && !m.limits.valid.Allow():
		return nil, join.Errorf(join.ReasonRateLimited, "too many hosts are joining: try again")
	case !wellFormed:
		return nil, join.Errorf(join.ReasonInvalid, "this path accepts only requests from picket join")
	}
	host, invalid := readApplicant(r)
	a.name = host.name
	if err := m.catchUp(ctx); err != nil {
		return nil, err
	}
	var err error
	host.grant, err = m.authenticate(r)
	if err = cmp.Or(err, invalid, checkClock(r.Time)); err != nil {
		return nil, err
	}
	return m.admit(ctx, host)
}

func (m *Manager) logRefusal(audit *slog.Logger, a *attempt, refusal *join.Error) {
	attrs := []any{"error", refusal.Message, "code", statusCodes[refusal.Reason]}
	if refusal.Reason != join.ReasonRateLimited {
		a.log(audit, attrs...)
		return
	}
	m.limits.limited.Add(1)
	m.limits.logLimited.Do(func() { a.log(audit, append(attrs, "requests", m.limits.limited.Swap(0))...) })
}

func (a *attempt) log(audit *slog.Logger, result ...any) {
	user := "system:anonymous"
	if a.token != "" {
		user = "token:" + a.token
	}
	audit.Info("audit", append([]any{"user", user, slog.Group("from", "address", a.remote), "verb", "join", "resource", "nodes", "name", a.name}, result...)...)
}
