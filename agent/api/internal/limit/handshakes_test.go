package limit

import (
	"fmt"
	"testing"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestHandshakesAreLimitedByAddress(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var h Handshakes
		for range handshakeBurst {
			h.of("192.0.2.1").Allow()
		}
		if other, flooder := h.of("192.0.2.2").Allow(), h.of("192.0.2.1").Allow(); flooder || !other {
			t.Errorf("allowed: the flooder %t, another address %t", flooder, other)
		}
		for i := range 2 * maxAddresses {
			h.of(fmt.Sprint(i)).Allow()
		}
		if len(h.byAddress) > maxAddresses+1 {
			t.Errorf("%d addresses are kept", len(h.byAddress))
		}
	})
}
