package limit

import (
	"crypto/tls"
	"maps"
	"net"
	"sync"

	"golang.org/x/time/rate"
)

const (
	// handshakeRate and handshakeBurst bound the TLS handshakes of one address per second.
	handshakeRate, handshakeBurst = 100, 500
	// maxAddresses bounds the memory. Further addresses share one limit.
	maxAddresses = 1000
)

// Handshakes limits the rate of TLS handshakes by IP address, because they cost processor time before the client is known. The zero value
// is ready for use.
type Handshakes struct {
	mu        sync.Mutex
	byAddress map[string]*rate.Limiter
}

// Wait delays a handshake until its turn. It is a tls.Config.GetConfigForClient that keeps the configuration.
func (h *Handshakes) Wait(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	address, _, _ := net.SplitHostPort(hello.Conn.RemoteAddr().String()) // other than TCP clients share ""
	return nil, h.of(address).Wait(hello.Context())
}

func (h *Handshakes) of(address string) *rate.Limiter {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byAddress[address] == nil {
		maps.DeleteFunc(h.byAddress, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= handshakeBurst })
		if len(h.byAddress) >= maxAddresses {
			address = ""
		}
	}
	if h.byAddress == nil {
		h.byAddress = map[string]*rate.Limiter{}
	}
	if h.byAddress[address] == nil {
		h.byAddress[address] = rate.NewLimiter(handshakeRate, handshakeBurst)
	}
	return h.byAddress[address]
}
