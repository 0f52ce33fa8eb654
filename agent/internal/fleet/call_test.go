package fleet

import (
	"strings"
	"testing"

	"github.com/picketd/picket/agent/internal/model/nodes"
)

func TestResponsesOfPeers(t *testing.T) {
	long := strings.Repeat("x", maxErrorText)
	for _, c := range []struct {
		decodes             bool
		code                int
		body, want, failure string
	}{
		{true, 200, `"abc"`, "abc", ""},
		{true, 200, `"abcd"`, "", "its response is larger than 5 bytes"},
		{true, 200, `"ab`, "", "cannot decode its response: unexpected end of JSON input"},
		{true, 204, "", "", "it responded with 204 No Content"},
		{true, 400, "unknown route\n", "", "it responded with 400 Bad Request: unknown route"},
		{true, 403, long + "more", "", "it responded with 403 Forbidden: " + long},
		{false, 204, "", "", ""},
		{false, 200, "", "", "it responded with 200 OK"},
		{false, 409, "", "", "it responded with 409 Conflict"},
	} {
		got, r := "", Request{MaxBytes: 5}
		if c.decodes {
			r.Into = &got
		}
		err := r.readResponse(c.code, strings.NewReader(c.body))
		if got != c.want || nodes.MessageOf(err) != c.failure {
			t.Errorf("%d %s: got %q, %v; want %q, %s", c.code, c.body, got, err, c.want, c.failure)
		}
		if HasStatus(err, c.code) != strings.HasPrefix(c.failure, "it responded") || HasStatus(err, 500) {
			t.Errorf("%d %s: HasStatus is wrong for %v", c.code, c.body, err)
		}
	}
}
