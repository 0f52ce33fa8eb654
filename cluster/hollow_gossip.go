//go:build hollow

package cluster

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
	"golang.org/x/net/ipv4"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

// The types of memberlist's messages that light peers use. Thousands of memberlist instances would need more processors than the
// measured agents leave.
const (
	hollowPing      = 0
	hollowAck       = 2
	hollowPushPull  = 6
	hollowCompound  = 7
	hollowUser      = 8
	hollowEncrypted = 10
	hollowChecksum  = 12
)

// hollowGossip answers pings and push/pulls for all peers. It starts none.
type hollowGossip struct {
	*hollow
	cipher  cipher.AEAD
	packets *ipv4.PacketConn
	streams net.Listener
}

func newHollowGossip(h *hollow) (*hollowGossip, error) {
	keys, err := pki.ReadGossipKeys(filepath.Join(h.Dir, "pki", pki.FileGossipKeys))
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(keys.Keys[0])
	if err != nil {
		return nil, err
	}
	g, address := &hollowGossip{hollow: h}, fmt.Sprint(":", wellknown.GossipPort)
	g.cipher, err = cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	packets, err := net.ListenPacket("udp4", address)
	if err != nil {
		return nil, err
	}
	g.packets = ipv4.NewPacketConn(packets)
	g.streams, err = net.Listen("tcp4", address)
	return g, errors.Join(err, g.packets.SetControlMessage(ipv4.FlagDst, true))
}

func hollowEncode(kind byte, values ...any) []byte {
	b := bytes.NewBuffer([]byte{kind})
	encoder := codec.NewEncoder(b, &codec.MsgpackHandle{})
	for _, v := range values {
		encoder.MustEncode(v)
	}
	return b.Bytes()
}

// encrypt returns version 1 | nonce | ciphertext.
func (g *hollowGossip) encrypt(plain, header []byte) []byte {
	nonce := make([]byte, g.cipher.NonceSize())
	rand.Read(nonce)
	return g.cipher.Seal(append([]byte{1}, nonce...), nonce, plain, slices.Concat(header, []byte(g.Fleet)))
}

func (g *hollowGossip) decrypt(b, header []byte) ([]byte, error) {
	end := 1 + g.cipher.NonceSize()
	if len(b) < end {
		return nil, io.ErrUnexpectedEOF
	}
	return g.cipher.Open(nil, b[1:end], b[end:], slices.Concat(header, []byte(g.Fleet)))
}

func (g *hollowGossip) servePackets() error {
	for b := make([]byte, 64<<10); ; {
		n, to, from, err := g.packets.ReadFrom(b)
		if err != nil {
			return err
		}
		packet, _, err := memberlist.RemoveLabelHeaderFromPacket(b[:n])
		if err == nil {
			packet, err = g.decrypt(packet, nil)
		}
		if err != nil {
			return err
		}
		if err := g.handle(packet, func(answer []byte) error {
			labeled, err := memberlist.AddLabelHeaderToPacket(g.encrypt(answer, nil), g.Fleet)
			if err == nil {
				_, err = g.packets.WriteTo(labeled, &ipv4.ControlMessage{Src: to.Dst}, from)
			}
			return err
		}); err != nil {
			log.Printf("cannot handle a packet: %v", err)
		}
	}
}

// handle processes the messages of a packet.
func (g *hollowGossip) handle(b []byte, reply func([]byte) error) (err error) {
	switch b[0] {
	case hollowChecksum:
		return g.handle(b[5:], reply)
	case hollowCompound:
		lengths, rest := b[2:][:2*int(b[1])], b[2+2*int(b[1]):]
		for length := range slices.Chunk(lengths, 2) {
			n := binary.BigEndian.Uint16(length)
			err, rest = errors.Join(err, g.handle(rest[:n], reply)), rest[n:]
		}
	case hollowPing:
		var ping struct{ SeqNo uint32 }
		if err = codec.NewDecoderBytes(b[1:], &codec.MsgpackHandle{}).Decode(&ping); err == nil {
			err = reply(hollowEncode(hollowAck, ping))
		}
	case hollowUser:
		return g.handleUser(b[1:])
	}
	return err
}

func (g *hollowGossip) handleUser(b []byte) error {
	switch b[0] {
	case kindNotices:
		return g.mergeNotices(b[1:])
	case kindSummary:
		node, addr, ids, err := decodeSummary(b[1:])
		for _, message := range noticeMessages(g.roster.missingFrom(ids)) {
			log.Printf("sent to %s: %d bytes of notices", node, len(message))
			err = errors.Join(err, g.sendStream(addr, message))
		}
		return err
	}
	return nil
}

func (g *hollowGossip) serveStreams() error {
	for {
		c, err := g.streams.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			if err := g.serveStream(c); err != nil && !errors.Is(err, io.EOF) { // a check of the connection sends no message
				log.Printf("cannot handle a stream: %v", err)
			}
		}()
	}
}

func (g *hollowGossip) serveStream(c net.Conn) error {
	b, err := g.readStream(c)
	if err != nil {
		return err
	}
	var sizes struct{ UserMsgLen, UserStateLen int }
	if err := codec.NewDecoderBytes(b[1:], &codec.MsgpackHandle{}).Decode(&sizes); err != nil {
		return err
	}
	switch b[0] {
	case hollowUser:
		return g.handleUser(b[len(b)-sizes.UserMsgLen:])
	case hollowPushPull:
		return g.answerPushPull(c, b[len(b)-sizes.UserStateLen:])
	}
	return g.handle(b, func(answer []byte) error { return g.writeStream(c, answer) })
}

func (g *hollowGossip) readStream(c net.Conn) ([]byte, error) {
	label := 2 + len(g.Fleet)
	header := make([]byte, label+5)
	if _, err := io.ReadFull(c, header); err != nil {
		return nil, io.EOF
	}
	b := make([]byte, binary.BigEndian.Uint32(header[label+1:]))
	if _, err := io.ReadFull(c, b); err != nil {
		return nil, err
	}
	return g.decrypt(b, header[label:])
}

func (g *hollowGossip) writeStream(c net.Conn, plain []byte) error {
	header := binary.BigEndian.AppendUint32([]byte{hollowEncrypted}, uint32(1+g.cipher.NonceSize()+len(plain)+g.cipher.Overhead()))
	_, err := c.Write(slices.Concat(header, g.encrypt(plain, header)))
	return err
}

func (g *hollowGossip) sendStream(to netip.AddrPort, message []byte) error {
	c, err := net.DialTimeout("tcp", to.String(), 5*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := memberlist.AddLabelHeaderToStream(c, g.Fleet); err != nil {
		return err
	}
	return g.writeStream(c, append(hollowEncode(hollowUser, struct{ UserMsgLen int }{len(message)}), message...))
}

// answerPushPull sends the state of all peers, and then asks for missing notices as an agent does.
func (g *hollowGossip) answerPushPull(c net.Conn, userState []byte) error {
	theirs, err := decodeLocalState(userState)
	if err != nil {
		return err
	}
	type nodeState struct {
		Name                     string
		Addr, Meta, Vsn          []byte
		Port, Incarnation, State int
	}
	self := g.peerAt(c)
	state := encodeLocalState(localState{
		node: self.Node, addr: self.gossipAddr(), rosterDigest: g.roster.Digest(), replicaDigests: g.sets.digest(), keys: theirs.keys,
	})
	values := []any{map[string]any{"Nodes": len(g.peers), "UserStateLen": len(state), "Join": false}}
	for _, p := range g.byName { // in random order, as memberlist's
		meta, err := encodeMeta(meta{node: p.Node, api: p.api(), incarnation: 1})
		if err != nil {
			return err
		}
		values = append(values, nodeState{Name: p.Node, Addr: p.addr.AsSlice(), Meta: meta, Vsn: []byte{1, 5, 2, 0, 0, 0}, Port: wellknown.GossipPort, Incarnation: 1})
	}
	answer := append(hollowEncode(hollowPushPull, values...), state...)
	log.Printf("sent to %s: %d bytes of push/pull", theirs.node, len(answer))
	if err := g.writeStream(c, answer); err != nil || theirs.rosterDigest == g.roster.Digest() {
		return err
	}
	return g.sendStream(theirs.addr, append([]byte{kindSummary}, encodeSummary(self.Node, self.gossipAddr(), g.roster.encodeSummary())...))
}
