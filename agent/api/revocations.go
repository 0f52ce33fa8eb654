package api

import (
	"cmp"
	"context"
	"net/http"
	"regexp"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/protocol/route"
)

// Revocation revokes one certificate of a user, or all certificates issued to the user so far.
type Revocation struct {
	User string `json:"user,omitempty"`
	// Serial is the hexadecimal serial number of the certificate; "" for all certificates.
	Serial string    `json:"serial,omitempty"`
	Time   time.Time `json:"time"`
	Author string    `json:"author,omitempty"`
}

// Revocations manages the revocation of user certificates.
type Revocations interface {
	// Revoke revokes certificates on all hosts and returns a message for the user. Certificates issued to the same user after it returns
	// are accepted. r.Time is ignored.
	Revoke(ctx context.Context, r Revocation) (string, error)
	// Revocations returns all revocations, sorted by user and serial number.
	Revocations() ([]Revocation, error)
}

// revocationList is the response to a GET of route.Revocations.
type revocationList struct {
	metav1.TypeMeta `json:",inline"`
	Items           []Revocation `json:"items"`
}

func (s *Server) listRevocations(w http.ResponseWriter, _ *call) error {
	items, err := s.revocations.Revocations()
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, revocationList{TypeMeta: metav1.TypeMeta{APIVersion: route.APIVersion, Kind: "RevocationList"}, Items: items})
	return nil
}

func (s *Server) revokeUser(w http.ResponseWriter, c *call) error {
	return s.revoke(w, c, Revocation{User: c.PathValue("name")})
}

var serialNumber = regexp.MustCompile(`^[1-9a-f][0-9a-f]{0,39}$`)

// revokeSerial revokes one certificate. The query parameter "user" gives its owner.
func (s *Server) revokeSerial(w http.ResponseWriter, c *call) error {
	r := Revocation{User: c.URL.Query().Get("user"), Serial: c.PathValue("hex")}
	if !serialNumber.MatchString(r.Serial) {
		return apierrors.NewBadRequest("serial: must be 1 to 40 lowercase hexadecimal digits without leading zeros")
	}
	return s.revoke(w, c, r)
}

// maxUserName is the longest name that a certificate can have.
const maxUserName = 64

func (s *Server) revoke(w http.ResponseWriter, c *call, r Revocation) error {
	if len(r.User) > maxUserName || (r.Serial == "" && r.User == "") || strings.ContainsFunc(r.User, func(c rune) bool { return c < ' ' || c == 0x7f }) {
		return apierrors.NewBadRequest("user: must be 1 to 64 characters without control characters")
	}
	return s.runAction(w, c, &action{run: func(ctx context.Context, author string) (string, error) {
		r.Author = author
		if author == SocketUser {
			r.Author += "@" + s.node
		}
		return s.revocations.Revoke(ctx, r)
	}, details: func(ctx context.Context) *metav1.StatusDetails {
		if s.hosts.confirmations == nil {
			return nil
		}
		causes := s.hosts.confirmations.ConfirmRevocation(ctx, r)
		addCauseWarnings(w, causes)
		return &metav1.StatusDetails{Group: "picket.io", Kind: "revocations", Name: cmp.Or(r.Serial, r.User), Causes: causes}
	}})
}

// Confirmations asks the other hosts whether they reject a certificate that this host has just revoked. Its methods block for a few
// seconds. They return the problems, which clients receive as warnings, or nothing if every host has confirmed and saved the change.
type Confirmations interface {
	ConfirmRevocation(ctx context.Context, r Revocation) []metav1.StatusCause
	ConfirmDeletion(ctx context.Context, node string) []metav1.StatusCause
}

func addCauseWarnings(w http.ResponseWriter, causes []metav1.StatusCause) {
	var warnings []string
	for _, c := range causes {
		warnings = append(warnings, c.Message)
	}
	response.Warn(w, warnings)
}
