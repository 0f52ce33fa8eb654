package api_test

import (
	"context"
	"net/http"
	"testing"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/join"
)

type joiner struct{}

func (joiner) Membership(context.Context) (join.Membership, error) { return join.Membership{}, nil }

func (joiner) Enter(context.Context, join.MembershipRequest) (join.Membership, error) {
	return join.Membership{}, nil
}

func TestMembershipIsServedOnTheSocketOnly(t *testing.T) {
	f := startFleet(t, func(o *api.Options) { o.Joiner = joiner{} })
	for _, c := range callers(t, f, "host-01") {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			if a := c.do(method, "/picket.io/v1/membership"); (a.code == http.StatusOK) != (c.name == "the socket") {
				t.Errorf("%s by %s: %d %s", method, c.name, a.code, a.body)
			}
		}
	}
}
