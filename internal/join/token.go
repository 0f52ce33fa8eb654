// Package join lets a host join a fleet with a token. It has the token, the Secret that stands for it on the doors (Grant), the messages
// between host and door, and the host's client (Enroll). It writes no files.
package join

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"golang.org/x/crypto/cryptobyte"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/internal/pki"
)

// A token is the prefix and, in base32, a length, the fields and a checksum. It has only word characters, so that a double click selects it.
const (
	prefix       = "picket1_"
	lengthSize   = 2
	checksumSize = 4
	idSize       = 4
	secretSize   = 16

	// MaxDoors bounds the addresses in a token.
	MaxDoors = 8
	// MaxLength bounds the text that Parse accepts.
	MaxLength = 8 << 10
)

var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// Token is all that a host needs to join a fleet. The doors decide what it allows, by its Grant.
type Token struct {
	Fleet string
	// Doors are the addresses (host:port) of the doors' APIs.
	Doors []string
	// Authorities are the pins of the fleet's authorities. There are two during a rotation.
	Authorities []pki.Pin
	// Host is the only name that may join with this token; "" allows any name.
	Host    string
	Expires time.Time

	id     [idSize]byte
	secret [secretSize]byte
}

// NewToken returns a token with a random ID and secret. It is valid once its Grant is stored.
func NewToken(info Info, host string, expires time.Time) (Token, error) {
	t := Token{Fleet: info.Fleet, Doors: info.Doors, Authorities: info.Authorities, Host: host, Expires: expires.Truncate(time.Second).UTC()}
	_, _ = rand.Read(t.id[:]) // never fails
	_, _ = rand.Read(t.secret[:])
	return t, t.validate()
}

// ID identifies the token in lists and logs. It is not secret.
func (t Token) ID() string { return hex.EncodeToString(t.id[:]) }

// IsID reports whether a text has the form of a token's ID.
func IsID(text string) bool {
	return len(text) == hex.EncodedLen(idSize) && strings.Trim(text, "0123456789abcdef") == ""
}

// IsOf reports whether the token is for the fleet of a host.
func (t Token) IsOf(id *pki.Identity) bool {
	return slices.ContainsFunc(id.Pins(), func(pin pki.Pin) bool { return slices.Contains(t.Authorities, pin) })
}

// LogValue keeps the secret out of structured logs.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.ID()) }

// derive returns a key for one purpose. A door learns only the key for "proof", and so cannot open a door's sealed files.
func (t Token) derive(purpose string) []byte {
	sum := sha256.Sum256(append([]byte("picket join token\x00"+purpose+"\x00"), t.secret[:]...))
	return sum[:]
}

func (t Token) proof() []byte { return t.derive("proof") }

// String returns the token as one word. It contains the secret.
func (t Token) String() string {
	var b cryptobyte.Builder
	addText := func(b *cryptobyte.Builder, s string) {
		b.AddUint8LengthPrefixed(func(b *cryptobyte.Builder) { b.AddBytes([]byte(s)) })
	}
	b.AddUint16LengthPrefixed(func(b *cryptobyte.Builder) {
		b.AddBytes(t.id[:])
		b.AddUint48(uint64(t.Expires.Unix()))
		addText(b, t.Fleet)
		addText(b, t.Host)
		b.AddUint8(uint8(len(t.Doors)))
		for _, door := range t.Doors {
			addText(b, door)
		}
		b.AddUint8(uint8(len(t.Authorities)))
		for _, pin := range t.Authorities {
			b.AddBytes(pin[:])
		}
		b.AddBytes(t.secret[:])
	})
	data, _ := b.Bytes() // validate has checked the lengths
	return prefix + encoding.EncodeToString(binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data)))
}

// Parse reads a token. It ignores white space and backslashes, so that it accepts a token that was wrapped into several lines. Its errors
// never contain the text.
func Parse(text string) (Token, error) {
	if len(text) > MaxLength {
		return Token{}, fmt.Errorf("this is not a join token: it has %d bytes; use the token that picket token create prints", len(text))
	}
	text = strings.ToLower(strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r == '\\' || r == '\ufeff' {
			return -1
		}
		return r
	}, text))
	body, ok := strings.CutPrefix(text, prefix)
	switch {
	case text == "":
		return Token{}, errors.New("the join token is empty: create one with picket token create on a door")
	case !ok:
		return Token{}, fmt.Errorf("this is not a join token: it must begin with %s; copy the whole token that picket token create prints", prefix)
	}
	data, err := decode(body)
	if err != nil {
		return Token{}, err
	}
	t, ok := readFields(data)
	if !ok {
		return Token{}, errors.New("the join token has an unknown format: create another one with picket token create")
	}
	if err := t.validate(); err != nil {
		return Token{}, fmt.Errorf("the join token is invalid: %w: create another one with picket token create", err)
	}
	return t, nil
}

// decode checks the length and the checksum, and returns the fields.
func decode(body string) ([]byte, error) {
	const fix = "copy it again; if it is wrapped into several lines, put all of them in quotes"
	if i := strings.IndexFunc(body, func(r rune) bool { return (r < 'a' || r > 'z') && (r < '2' || r > '7') }); i >= 0 {
		return nil, fmt.Errorf("the join token is mistyped at character %d, which must be a letter or a digit from 2 to 7: copy it again", len(prefix)+i+1)
	}
	const headLength = 8 // one block of base32
	if len(body) < headLength {
		return nil, errors.New("the join token is truncated: " + fix)
	}
	head, _ := encoding.DecodeString(body[:headLength]) // the characters are valid
	want := encoding.EncodedLen(lengthSize + int(binary.BigEndian.Uint16(head)) + checksumSize)
	switch {
	case len(body) < want:
		return nil, fmt.Errorf("the join token is truncated: it has %d of %d characters: %s", len(prefix)+len(body), len(prefix)+want, fix)
	case len(body) > want:
		return nil, fmt.Errorf("the join token is mistyped, or other text follows it: it has %d characters instead of %d: copy it again", len(prefix)+len(body), len(prefix)+want)
	}
	data, err := encoding.DecodeString(body)
	end := len(data) - checksumSize
	if err != nil || encoding.EncodeToString(data) != body || crc32.ChecksumIEEE(data[:end]) != binary.BigEndian.Uint32(data[end:]) {
		return nil, errors.New("the join token is mistyped: its checksum is wrong: copy it again")
	}
	return data[lengthSize:end], nil
}

func readFields(s cryptobyte.String) (t Token, ok bool) {
	readText := func(to *string) bool {
		var text cryptobyte.String
		ok := s.ReadUint8LengthPrefixed(&text)
		*to = string(text)
		return ok
	}
	var expires uint64
	var doors, pins uint8
	ok = s.CopyBytes(t.id[:]) && s.ReadUint48(&expires) && readText(&t.Fleet) && readText(&t.Host) && s.ReadUint8(&doors)
	t.Expires, t.Doors = time.Unix(int64(expires), 0).UTC(), make([]string, doors)
	for i := range t.Doors {
		ok = ok && readText(&t.Doors[i])
	}
	ok = ok && s.ReadUint8(&pins)
	t.Authorities = make([]pki.Pin, pins)
	for i := range t.Authorities {
		ok = ok && s.CopyBytes(t.Authorities[i][:])
	}
	return t, ok && s.CopyBytes(t.secret[:]) && s.Empty()
}

func (t Token) validate() error {
	switch {
	case t.Fleet == "" || len(t.Fleet) > 255:
		return errors.New("the fleet's name must have 1 to 255 characters")
	case len(t.Doors) == 0 || len(t.Doors) > MaxDoors:
		return fmt.Errorf("a token needs 1 to %d door addresses", MaxDoors)
	case len(t.Authorities) == 0 || len(t.Authorities) > 8:
		return errors.New("a token needs 1 to 8 CAs")
	}
	for _, door := range t.Doors {
		if err := checkAddress(door); err != nil {
			return err
		}
	}
	if t.Host != "" {
		return CheckName(t.Host)
	}
	return nil
}

func checkAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	number, _ := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 || len(address) > 255 || (net.ParseIP(host) == nil && len(validation.IsDNS1123Subdomain(strings.ToLower(host))) > 0) {
		return fmt.Errorf("%q is not the address of a door, such as 10.0.0.1:9746", address)
	}
	return nil
}

// CheckName returns an error if a host cannot join under this name. An IP address is refused, because the certificate would be valid for it.
func CheckName(name string) error {
	if len(validation.IsDNS1123Subdomain(name)) > 0 || len(name) > content.LabelValueMaxLength || net.ParseIP(name) != nil || name == "localhost" {
		return fmt.Errorf("%.80q is not a valid host name: use a lowercase DNS name of at most 63 characters, other than localhost, such as host-07", name)
	}
	return nil
}
