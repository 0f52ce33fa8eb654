package gossip

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Further types of memberlist's messages.
const (
	messageAck      = 2
	messageCompound = 7
	messageChecksum = 12
)

// The sizes of headers, with their type byte.
const (
	checksumHeader  = 5 // a CRC-32
	encryptedHeader = 5 // the length of a stream's message
	compoundHeader  = 2 // the number of parts; two bytes follow for the length of each part
)

// WithholdAcks sets whether pings remain unanswered, over UDP and TCP. All other traffic continues.
func (g *Guard) WithholdAcks(withhold bool) { g.withholding.Store(withhold) }

// ackWatch is a call of ExpectAckTo.
type ackWatch struct {
	to     string
	notify func()
}

// ExpectAckTo returns a channel that is closed when this host answers a ping of the host that advertises an address, until stop is called.
// It supports one caller at a time.
func (g *Guard) ExpectAckTo(to netip.AddrPort) (sent <-chan struct{}, stop func()) {
	c := make(chan struct{})
	g.ackWatch.Store(&ackWatch{to: to.String(), notify: sync.OnceFunc(func() { close(c) })})
	return c, func() { g.ackWatch.Store(nil) }
}

// WriteToAddress sends a packet, unless it is a withheld ack.
func (g *Guard) WriteToAddress(packet []byte, to memberlist.Address) (time.Time, error) {
	w := g.ackWatch.Load()
	if w != nil && w.to == to.Addr && g.isAckPacket(packet) {
		w.notify()
	}
	if g.withholding.Load() && g.isAckPacket(packet) {
		return time.Now(), nil
	}
	return g.NodeAwareTransport.WriteToAddress(packet, to)
}

// Write sends a message, unless it is a withheld ack. memberlist writes each message at once.
func (c *guardedConn) Write(message []byte) (int, error) {
	if c.guard.withholding.Load() && c.guard.isAckInStream(message) {
		return len(message), nil
	}
	return c.Conn.Write(message)
}

// isAckPacket reads a packet of this host, which is never compressed. Gossip may follow the ack.
func (g *Guard) isAckPacket(packet []byte) bool {
	message, _, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil {
		return false
	}
	if g.keys != nil {
		message = g.decryptOwn(message, []byte(g.label))
	}
	if hasType(message, messageChecksum) {
		message = message[checksumHeader:]
	}
	if hasType(message, messageCompound) {
		parts := int(message[1])
		message = message[compoundHeader+2*parts:]
	}
	return hasType(message, messageAck)
}

func (g *Guard) isAckInStream(message []byte) bool {
	if hasType(message, messageEncrypted) {
		message = g.decryptOwn(message[encryptedHeader:], slices.Concat(message[:encryptedHeader], []byte(g.label)))
	}
	return hasType(message, messageAck)
}

// decryptOwn returns nil if the key has just been removed.
func (g *Guard) decryptOwn(sealed, authenticated []byte) []byte {
	plain, _ := decryptMessage(g.keys.Ring.GetKeys(), sealed, authenticated)
	return plain
}

func hasType(message []byte, messageType byte) bool {
	return len(message) > 0 && message[0] == messageType
}
