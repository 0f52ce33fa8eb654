package join

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
)

func exampleToken() Token {
	return Token{
		Fleet: "prod", Doors: []string{"10.0.0.1:9746", "[fd00::1]:9746", "doors.lan:443"}, Authorities: []pki.Pin{{1}, {2}}, Host: "host-07",
		Expires: time.Unix(2e9, 0).UTC(), id: [idSize]byte{1, 2, 3, 4}, secret: [secretSize]byte{5, 6, 7, 15: 8},
	}
}

func TestParseAcceptsWholeTokens(t *testing.T) {
	want := exampleToken()
	s := want.String()
	for _, text := range []string{s, s + "\n", "\ufeff" + s + "\r\n", s[:40] + "\n   " + s[40:], s[:5] + " \\\n" + s[5:], strings.ToUpper(s)} {
		if got, err := Parse(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestParseExplainsDamage(t *testing.T) {
	s := exampleToken().String()
	refuses := func(text string, want ...string) {
		t.Helper()
		_, err := Parse(text)
		for _, w := range want {
			if err != nil && strings.Contains(err.Error(), w) && !strings.Contains(err.Error(), s[len(s)-30:len(s)-10]) {
				return
			}
		}
		t.Errorf("%q: got %v, want one of %q", text, err, want)
	}
	refuses(" \n", "is empty")
	refuses("abcdef.0123456789abcdef", "must begin with")
	refuses(s+s, "mistyped")
	refuses(strings.Repeat(s, 100), "not a join token")
	refuses(s[:20]+"0"+s[21:], "mistyped at character 21")
	for i := len(prefix); i < len(s); i++ {
		refuses(s[:i], "truncated")
		for _, c := range "az27" {
			switch text := s[:i] + string(c) + s[i+1:]; {
			case text == s:
			case i < len(prefix)+4: // the length
				refuses(text, "mistyped", "truncated")
			default:
				refuses(text, "mistyped")
			}
		}
	}
}

func TestOnlyTheTokenHasItsSecret(t *testing.T) {
	token := exampleToken()
	g := NewGrant(token, time.Now())
	g.SealDoor(token, pki.Pair{Cert: []byte("certificate"), Key: []byte("host key")}, []byte("renew key"))
	if !g.Matches(token.proof()) || g.Matches(g.Hash) || g.Matches(nil) || (Grant{}).Matches(nil) {
		t.Error("the Grant must match the proof and nothing else")
	}
	if keys, err := token.unseal(g.Sealed); err != nil || string(keys.Host) != "host key" || string(keys.Renew) != "renew key" {
		t.Errorf("unsealed %q, %v", keys, err)
	}
	other := token
	other.secret[0]++
	if _, err := other.unseal(g.Sealed); err == nil {
		t.Error("another token opens the keys")
	}
	var log bytes.Buffer
	slog.New(slog.NewTextHandler(&log, nil)).Info("joining", "token", token)
	if !strings.HasSuffix(log.String(), " token=01020304\n") {
		t.Errorf("the log has %s", &log)
	}
}

// FuzzParse also wraps its input in a valid length and checksum, which a fuzzer would not find.
func FuzzParse(f *testing.F) {
	s := exampleToken().String()
	fields, _ := decode(s[len(prefix):])
	f.Add([]byte(s))
	f.Add([]byte(s[:30]))
	f.Add(fields)
	f.Fuzz(func(t *testing.T, input []byte) {
		data := append(binary.BigEndian.AppendUint16(nil, uint16(len(input))), input...)
		wrapped := prefix + encoding.EncodeToString(binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data)))
		for _, text := range []string{string(input), wrapped} {
			token, err := Parse(text)
			if err != nil {
				continue
			}
			if again, err := Parse(token.String()); err != nil || !reflect.DeepEqual(again, token) {
				t.Errorf("%q does not survive String: %v", text, err)
			}
		}
	})
}
