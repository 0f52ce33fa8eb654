package join

import (
	"errors"
	"fmt"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// MaxClockSkew is how far the clock of a joining host may differ from the door's.
const MaxClockSkew = 5 * time.Minute

// Info is what a new token must contain, as a door reports it.
type Info struct {
	Fleet       string    `json:"fleet"`
	Doors       []string  `json:"doors"`
	Authorities []pki.Pin `json:"authorities"`
	Time        time.Time `json:"time"`
	// Problem is why no host can join now, and PlainProblem why no plain host can.
	Problem      string `json:"problem,omitempty"`
	PlainProblem string `json:"plainProblem,omitempty"`
}

// Request asks a door for a certificate, by a POST to route.Join. The door answers with a Response or an Error.
type Request struct {
	Token string `json:"token"` // its ID
	Proof []byte `json:"proof"`
	// CSR is a certificate signing request (DER). Only its common name and its key are used.
	CSR  []byte    `json:"csr"`
	Time time.Time `json:"time"`
}

// Response admits a host.
type Response struct {
	CA          []byte   `json:"ca"`          // PEM
	Certificate []byte   `json:"certificate"` // PEM
	GossipKeys  []byte   `json:"gossipKeys"`
	Seeds       []string `json:"seeds"`
	// Sealed holds the keys of a door; see Grant.
	Sealed []byte `json:"sealed,omitempty"`
}

// Reason classifies an Error.
type Reason string

// The reasons why a host cannot join.
const (
	ReasonInvalid     Reason = "Invalid"      // the name or the request
	ReasonUnknown     Reason = "TokenUnknown" // the token was deleted, or never existed
	ReasonExpired     Reason = "TokenExpired"
	ReasonNameTaken   Reason = "NameTaken"
	ReasonClock       Reason = "WrongClock"
	ReasonUnavailable Reason = "Unavailable" // the door cannot admit hosts now
	ReasonRateLimited Reason = "RateLimited"
	ReasonOtherFleet  Reason = "NotADoorOfTheFleet"
	ReasonUnreachable Reason = "Unreachable"
)

// Error is why a host cannot join. Its message includes the fix.
type Error struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
	// Time is the door's clock; zero if no door has answered.
	Time time.Time `json:"time,omitzero"`
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an Error.
func Errorf(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// ReasonOf returns the reason of an Error, and "" for other errors.
func ReasonOf(err error) Reason {
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.Reason
	}
	return ""
}

// Expired returns the error for a token that has expired.
func Expired(id string, at time.Time) *Error {
	return Errorf(ReasonExpired, "token %s expired at %s: create another one with picket token create on a door", id, formatTime(at))
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
