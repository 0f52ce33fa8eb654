package gossip

import (
	"bytes"
	"compress/lzw"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// memberlist trusts the sizes in a stream: a hundred bytes with the right key make it allocate 150 MB for a million hosts, or
// decompress 40 MB. So Guard decrypts each stream first and refuses it if it claims more than it contains.

// Types of memberlist's messages.
const (
	MessagePushPull   = 6
	MessageUser       = 8
	MessageCompressed = 9
	messageEncrypted  = 10
	messageLabel      = 244
)

const (
	// maxStream bounds a message over a stream, also decompressed. The state of 10,000 hosts has 3 MB.
	maxStream = 8 << 20
	// minNodeStateSize is less than the smallest state of one host in a push/pull.
	minNodeStateSize = 32
	// emptyEncrypted is the length of an empty encrypted message: version, nonce and tag.
	emptyEncrypted = 1 + 12 + 16
)

var errRefusedStream = errors.New("rejected: not a valid gossip message of this fleet")

// decryptMessage decrypts a message, or returns false if no key fits.
func decryptMessage(keys [][]byte, sealed, authenticated []byte) ([]byte, bool) {
	for _, key := range keys {
		block, err := aes.NewCipher(key)
		if err != nil {
			continue
		}
		gcm, err := cipher.NewGCM(block)
		if err != nil {
			continue
		}
		if plain, err := gcm.Open(nil, sealed[1:13], sealed[13:], authenticated); err == nil {
			return plain, true
		}
	}
	return nil, false
}

// CheckSizes refuses a message that claims more data than it contains.
func CheckSizes(message []byte) error {
	if len(message) == 0 {
		return errRefusedStream
	}
	if message[0] == MessageCompressed {
		var err error
		message, err = decompress(message[1:])
		if err != nil {
			return err
		}
	}
	p := &msgpackReader{rest: message[1:]}
	switch message[0] {
	case MessagePushPull:
		sizes := p.readIntFields("Nodes", "UserStateLen", "Join")
		if p.failed || sizes[0] > len(p.rest)/minNodeStateSize || sizes[1] > len(p.rest) {
			return errRefusedStream
		}
	case MessageUser:
		if sizes := p.readIntFields("UserMsgLen"); p.failed || sizes[0] > len(p.rest) {
			return errRefusedStream
		}
	}
	return nil
}

func decompress(b []byte) ([]byte, error) {
	p := &msgpackReader{rest: b}
	data := p.readCompressed()
	if p.failed {
		return nil, errRefusedStream
	}
	r := lzw.NewReader(bytes.NewReader(data), lzw.LSB, 8)
	defer r.Close()
	var message bytes.Buffer
	if n, err := io.Copy(&message, io.LimitReader(r, maxStream+1)); err != nil || n == 0 || n > maxStream {
		return nil, errRefusedStream
	}
	return message.Bytes(), nil
}

// msgpackReader reads msgpack as memberlist writes it, and sets failed for anything else.
type msgpackReader struct {
	rest   []byte
	failed bool
}

func (p *msgpackReader) readN(n int) []byte {
	if p.failed || n < 0 || n > len(p.rest) {
		p.failed = true
		return make([]byte, min(max(n, 0), 8))
	}
	b := p.rest[:n]
	p.rest = p.rest[n:]
	return b
}

// readMapHeader reads the header of a map with n fields.
func (p *msgpackReader) readMapHeader(n int) {
	if p.readN(1)[0] != 0x80|byte(n) {
		p.failed = true
	}
}

func (p *msgpackReader) readFieldName() string {
	first := p.readN(1)[0]
	if first&0xe0 != 0xa0 {
		p.failed = true
	}
	return string(p.readN(int(first & 0x1f)))
}

// readIntFields reads a map of numbers and booleans, in any order.
func (p *msgpackReader) readIntFields(names ...string) []int {
	values := make([]int, len(names))
	p.readMapHeader(len(names))
	for range names {
		if i, value := slices.Index(names, p.readFieldName()), p.readInt(); i >= 0 {
			values[i] = value
		} else {
			p.failed = true
		}
	}
	return values
}

func (p *msgpackReader) readInt() int {
	switch first := p.readN(1)[0]; {
	case first < 0x80:
		return int(first)
	case first == 0xc2 || first == 0xc3:
		return int(first & 1)
	case first >= 0xcc && first <= 0xce:
		return int(p.readUint(1 << (first - 0xcc)))
	case first >= 0xd0 && first <= 0xd2: // signed, but never negative
		size := 1 << (first - 0xd0)
		if n := p.readUint(size); n>>(8*size-1) == 0 {
			return int(n)
		}
	}
	p.failed = true
	return 0
}

func (p *msgpackReader) readUint(size int) uint64 {
	var b [8]byte
	copy(b[8-size:], p.readN(size))
	return binary.BigEndian.Uint64(b[:])
}

// readCompressed reads a compressed message. There is only one algorithm.
func (p *msgpackReader) readCompressed() (data []byte) {
	p.readMapHeader(2)
	for range 2 {
		switch p.readFieldName() {
		case "Algo":
			p.failed = p.failed || p.readInt() != 0
		case "Buf":
			data = p.readBytes()
		default:
			p.failed = true
		}
	}
	return data
}

func (p *msgpackReader) readBytes() []byte {
	switch first := p.readN(1)[0]; {
	case first&0xe0 == 0xa0:
		return p.readN(int(first & 0x1f))
	case first >= 0xd9 && first <= 0xdb:
		return p.readN(int(p.readUint(1 << (first - 0xd9))))
	case first >= 0xc4 && first <= 0xc6:
		return p.readN(int(p.readUint(1 << (first - 0xc4))))
	}
	p.failed = true
	return nil
}
