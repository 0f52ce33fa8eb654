package cluster

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/pki"
)

// RosterState is the state of a host in the fleet. Of two notices with the same entry the one with the higher state wins.
type RosterState uint8

// The states of hosts.
const (
	RosterMember RosterState = iota
	RosterReaped
	RosterLeft
	RosterDeleted
)

func (s RosterState) String() string {
	if int(s) < len(rosterStates) {
		return rosterStates[s]
	}
	return fmt.Sprintf("state %d", uint8(s))
}

var rosterStates = [...]string{"member", "reaped", "left", "deleted"}

// Notice is a signed statement about a host's state. Who may sign which:
//
//   - member, left: the host itself;
//   - reaped: doors. The host answers with member when it receives it;
//   - deleted, and member about another host (see Membership.Admit): doors.
type Notice struct {
	Node  string
	Entry uint64
	State RosterState
	// Fingerprint identifies the host's certificate in its own notices, and the refused one in a deletion. Otherwise it is zero.
	Fingerprint [32]byte
	// Issued is the start of that certificate's validity, in Unix seconds by the clock of its issuer. A deletion refuses all
	// certificates of the host that are not newer.
	Issued int64
	// At is the host's gossip address, API its API's host:port. Only the host's own notices have them.
	At         netip.AddrPort
	API        string
	By         string // the node that signed
	Credential []byte // the signer's certificate, to verify the signature with
	Signature  []byte

	extension []byte // a deadline (roster_ephemeral.go) and fields of a later release, signed too; nil when there are none
}

// The roster keeps the highest notice of each source, so that no source can revoke what only another one may. The host's own
// notices count as two sources: those with its newest certificate, and the highest with an older one, as long as it is above them.
const (
	sourceSelf   = iota
	sourceReaper // doors, when the host is lost for long
	sourceDoors
	sourceFormer
	sourceCount
)

// source returns sourceSelf for all notices of the host itself; hostNotices.mergeSelf assigns sourceFormer.
func (n Notice) source() int {
	switch {
	case n.State == RosterReaped:
		return sourceReaper
	case n.State == RosterDeleted, n.State == RosterMember && n.By != n.Node:
		return sourceDoors
	}
	return sourceSelf
}

// higherThan is a total order: the higher entry, then the higher state, then the encoded notices.
func (n Notice) higherThan(o Notice) bool {
	if c := cmp.Or(cmp.Compare(n.Entry, o.Entry), cmp.Compare(n.State, o.State)); c != 0 {
		return c > 0
	}
	return bytes.Compare(encodeNotice(n), encodeNotice(o)) > 0
}

// supersedesOwn orders a host's own notices by certificate first, so that the holder of an old certificate cannot override a newer one.
func (n Notice) supersedesOwn(o Notice) bool {
	if n.Issued != o.Issued && n.Entry > 0 && o.Entry > 0 {
		return n.Issued > o.Issued
	}
	return n.higherThan(o)
}

// hostNotices holds the highest notice about a host from each source. Entry 0 means none.
type hostNotices [sourceCount]Notice

// merge adds a notice. It is pure, commutative, associative and idempotent.
func (w hostNotices) merge(n Notice) (hostNotices, bool) {
	v := n.source()
	switch {
	case n.Entry == 0:
		return w, false
	case v == sourceSelf:
		return w.mergeSelf(n)
	case !n.higherThan(w[v]):
		return w, false
	}
	w[v] = n
	return w, true
}

// mergeSelf keeps two of the host's own notices: the last with its newest certificate, and any higher one with an older certificate.
func (w hostNotices) mergeSelf(n Notice) (hostNotices, bool) {
	self, former := w[sourceSelf], w[sourceFormer]
	switch {
	case n.supersedesOwn(self):
		w[sourceSelf] = n
		if self.higherThanFormer(former) {
			w[sourceFormer] = self
		}
	case n.higherThanFormer(former) && n.standing().Compare(self.standing()) > 0:
		w[sourceFormer] = n
	default:
		return w, false
	}
	if w[sourceFormer].standing().Compare(w[sourceSelf].standing()) <= 0 {
		w[sourceFormer] = Notice{}
	}
	return w, true
}

// standing returns the state that a notice assigns. A reaped ephemeral host counts as having left.
func (n Notice) standing() Standing {
	if n.State == RosterReaped && n.deadline() != 0 {
		return Standing{Entry: n.Entry, State: RosterLeft}
	}
	return Standing{Entry: n.Entry, State: n.State}
}

// higherThanFormer orders notices with former certificates: by entry and state, then by certificate.
func (n Notice) higherThanFormer(o Notice) bool {
	if c := n.standing().Compare(o.standing()); c != 0 {
		return c > 0
	}
	return n.supersedesOwn(o)
}

func (w hostNotices) highestEntry() uint64 {
	var entry uint64
	for _, n := range w {
		entry = max(entry, n.Entry)
	}
	return entry
}

// Standing is a host's state according to the roster.
type Standing struct {
	Node  string
	Entry uint64
	State RosterState
	// Fingerprint identifies the host's certificate, or the refused one of a deleted host.
	Fingerprint [32]byte
	// Temporary reports whether the host is deleted, and the deletion will be forgotten because the host was ephemeral.
	Temporary bool
}

// Compare orders the standings of one host. A merge never lowers a standing, with two exceptions:
//
//   - a host is admitted by a door that had not received all notices: the state at the same entry may change, and the host bumps its
//     entry;
//   - a deleted host returns with a newer certificate: notices signed with the old one after the deletion no longer count. The entry
//     may fall to that of the host's own notice, which is above the deletion's. Only a holder of the old certificate causes this, once.
func (s Standing) Compare(o Standing) int {
	return cmp.Or(cmp.Compare(s.Entry, o.Entry), cmp.Compare(s.State, o.State))
}

// standing returns the state of the highest notice. A deletion holds until a door admits the host, or it has a newer certificate.
func (w hostNotices) standing(node string) Standing {
	s := Standing{Node: node, Fingerprint: w[sourceSelf].Fingerprint}
	for v, n := range w {
		if v == sourceFormer && w.isFormerRefused() {
			continue
		}
		if n.Entry > 0 && n.State != RosterDeleted && s.Compare(n.standing()) < 0 {
			s.Entry, s.State = n.Entry, n.standing().State
		}
	}
	if d := w[sourceDoors]; d.State == RosterDeleted && w.isDeletionInEffect() {
		s.Entry, s.State, s.Fingerprint = max(s.Entry, d.Entry), RosterDeleted, d.Fingerprint
		s.Temporary = d.deadline() != 0
	}
	return s
}

// deletedUpTo returns Issued for a new deletion. In a fleet that admits hosts, the holder of a token may have fetched a newer certificate
// for the name of any plain host, so its deletion refuses all that were signed before now.
func (w hostNotices) deletedUpTo(now time.Time, fleetAdmits bool) int64 {
	issued := max(w[sourceSelf].Issued, w[sourceDoors].Issued)
	cert, err := x509.ParseCertificate(w[sourceSelf].Credential)
	isDoor := err == nil && slices.Contains(cert.Subject.Organization, pki.GroupDoors)
	if (fleetAdmits && !isDoor) || pki.TokenOf(cert) != "" {
		return max(issued, pki.ValidFrom(now).Unix()-1)
	}
	return issued
}

func (w hostNotices) isDeletionInEffect() bool {
	self, d := w[sourceSelf], w[sourceDoors]
	return self.Entry <= d.Entry || self.Issued <= d.Issued
}

// isFormerRefused reports whether a deletion refused the certificate of the former notice, and the host has returned with a newer one.
func (w hostNotices) isFormerRefused() bool {
	d := w[sourceDoors]
	return d.State == RosterDeleted && !w.isDeletionInEffect() && w[sourceFormer].Issued <= d.Issued
}

// Bounds of a notice's fields. A DNS name has at most 253 bytes, an ed25519 host certificate about 500.
const (
	maxNameLength       = 253
	maxAPILength        = maxNameLength + len(":65535")
	maxCredentialLength = 4096
	maxSignatureLength  = 128
)

// validate rejects notices that are invalid regardless of their signer. known is the highest known entry.
func (n Notice) validate(known uint64) error {
	switch {
	case n.Node == "" || len(n.Node) > maxNameLength || n.By == "" || len(n.By) > maxNameLength:
		return errors.New("the host name is missing or too long")
	case len(n.API) > maxAPILength:
		return errors.New("the API address is too long")
	case n.State > RosterDeleted:
		return fmt.Errorf("unknown %s", n.State)
	case n.Entry == 0:
		return errors.New("the entry number is 0")
	case n.Entry > known && n.Entry-known > maxJump:
		return fmt.Errorf("entry %d is more than 2^32 above the known entry %d", n.Entry, known)
	case n.State == RosterLeft && n.By != n.Node:
		return fmt.Errorf("%s may not announce that %s has left", n.By, n.Node)
	}
	return nil
}

var errNotDoor = errors.New("the signer is not a door")

// checkSigner returns an error if the signer is not authorized to sign this notice.
func (n Notice) checkSigner(s Signer) error {
	switch {
	case s.Node != n.By:
		return fmt.Errorf("the update is signed by %s, not by %s", s.Node, n.By)
	case n.source() == sourceSelf && (s.Fingerprint != n.Fingerprint || s.Issued != n.Issued):
		return errors.New("the update refers to a different certificate than the one that signed it")
	case n.source() != sourceSelf && !s.Door:
		return fmt.Errorf("%s may not mark %s as %s: %w", n.By, n.Node, n.State, errNotDoor)
	}
	return nil
}

// A notice is stored and sent as
//
//	format 1 | state 1 | entry | node | by | fingerprint 32 | issued | at | API | credential | signature
//
// The entry and the time are varints, fields of variable length have a length prefix. The signature covers the fleet's name and
// everything before the credential.
//
// From format 3 on, the length of the rest follows the format, so that a release can skip notices that it cannot read. Format 3 has
// an extension after the API, for fields of later releases; a release that does not know them keeps them and passes them on.
const (
	noticeFormat         = 2
	noticeFormatExtended = 3
)

const noticeContext = "picket roster notice\x00"

// signedMessage returns the signed bytes. They include the fleet's name, so that another fleet with the same CA rejects the notice.
func (n Notice) signedMessage(fleet string) []byte {
	return n.appendSigned(wire.AppendBytes([]byte(noticeContext), fleet))
}

func (n Notice) appendSigned(b []byte) []byte {
	format := byte(noticeFormat)
	if n.extension != nil {
		format = noticeFormatExtended
	}
	b = append(b, format, byte(n.State))
	b = binary.AppendUvarint(b, n.Entry)
	b = wire.AppendBytes(b, n.Node)
	b = wire.AppendBytes(b, n.By)
	b = append(b, n.Fingerprint[:]...)
	b = binary.AppendVarint(b, n.Issued)
	at, _ := n.At.MarshalBinary() // it never fails
	b = wire.AppendBytes(b, at)
	b = wire.AppendBytes(b, n.API)
	if n.extension != nil {
		b = wire.AppendBytes(b, n.extension)
	}
	return b
}

func encodeNotice(n Notice) []byte {
	return appendNotice(make([]byte, 0, 96+len(n.Node)+len(n.By)+len(n.API)+len(n.Credential)+len(n.Signature)), n)
}

func appendNotice(b []byte, n Notice) []byte {
	fields := len(b) + 1 // after the format
	b = n.appendSigned(b)
	b = wire.AppendBytes(b, n.Credential)
	b = wire.AppendBytes(b, n.Signature)
	if n.extension == nil {
		return b
	}
	return wire.AppendBytes(b[:fields], slices.Clone(b[fields:]))
}

// readNotice reads one notice, which shares no memory with r. It returns a newerError if it has skipped a notice of a later format.
func readNotice(r *wire.Reader) (Notice, error) {
	format := r.Take(1)
	if r.Failed {
		return Notice{}, errors.New("the member list update is truncated")
	}
	if format[0] == noticeFormat {
		return readNoticeFields(r, false)
	}
	unread := fmt.Errorf("the member list update has unknown format %d", format[0])
	if format[0] < noticeFormat {
		return Notice{}, unread
	}
	framed := &wire.Reader{Rest: r.Bytes()}
	switch {
	case r.Failed:
		return Notice{}, errors.New("the member list update is truncated")
	case format[0] > noticeFormatExtended:
		return Notice{}, &newerError{what: unread.Error()}
	}
	n, err := readNoticeFields(framed, true)
	if err == nil && len(framed.Rest) > 0 {
		err = errors.New("the member list update has the wrong length")
	}
	return n, err
}

func readNoticeFields(r *wire.Reader, extended bool) (Notice, error) {
	state := r.Take(1)
	if r.Failed {
		return Notice{}, errors.New("the member list update is truncated")
	}
	n := Notice{State: RosterState(state[0]), Entry: r.Uvarint(), Node: string(r.Bytes()), By: string(r.Bytes())}
	copy(n.Fingerprint[:], r.Take(uint64(len(n.Fingerprint))))
	n.Issued = r.Varint()
	unread := n.At.UnmarshalBinary(r.Bytes())
	n.API = string(r.Bytes())
	if extended {
		n.extension = bytes.Clone(r.Bytes())
	}
	n.Credential = bytes.Clone(r.Bytes())
	n.Signature = bytes.Clone(r.Bytes())
	if r.Failed || unread != nil || len(n.Credential) > maxCredentialLength || len(n.Signature) > maxSignatureLength {
		return Notice{}, errors.New("a field of the member list update is too long or truncated")
	}
	return n, nil
}

// decodeNotices reads many notices. It skips and counts those of a later format.
func decodeNotices(b []byte) (notices []Notice, unread uint64, err error) {
	r := &wire.Reader{Rest: b}
	for len(r.Rest) > 0 {
		n, err := readNotice(r)
		if newer := (*newerError)(nil); errors.As(err, &newer) {
			unread++
			continue
		}
		if err != nil {
			return nil, unread, err
		}
		notices = append(notices, n)
	}
	return notices, unread, nil
}

// isFirst reports whether a host has joined with this notice.
func (n Notice) isFirst() bool { return n.Entry == 1 && n.source() == sourceSelf }

// noticeID identifies a notice in the summary of a roster.
type noticeID [8]byte

func (n Notice) id() noticeID {
	sum := sha256.Sum256(encodeNotice(n))
	return noticeID(sum[:len(noticeID{})])
}

func decodeNoticeIDs(b []byte) (map[noticeID]bool, error) {
	if len(b)%len(noticeID{}) != 0 {
		return nil, errors.New("the member list summary is truncated")
	}
	ids := map[noticeID]bool{}
	for ; len(b) > 0; b = b[len(noticeID{}):] {
		ids[noticeID(b)] = true
	}
	return ids, nil
}
