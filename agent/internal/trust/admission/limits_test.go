package admission

import (
	"fmt"
	"testing"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestLimitsOfRequestsWithoutAToken(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		l := newLimits()
		for _, c := range []struct {
			what, remote string
			allowed      int
		}{
			{"one address", "192.0.2.1:%d", addressBurst},
			{"another address", "192.0.2.2:%d", addressBurst},
			{"many addresses", "[2001:db8::%d]:1", invalidBurst - 2*addressBurst},
		} {
			allowed := 0
			for i := range 2 * maxAddresses {
				if l.allowInvalid(fmt.Sprintf(c.remote, i)) {
					allowed++
				}
			}
			if allowed != c.allowed || len(l.byAddress) > maxAddresses {
				t.Errorf("%s: %d are allowed, want %d; %d addresses are kept", c.what, allowed, c.allowed, len(l.byAddress))
			}
		}
	})
}
