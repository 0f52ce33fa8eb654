package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

// A status is sent as
//
//	format 1 | node | unit | sequence | body | signature
//
// The sequence is a varint, fields of variable length have a length prefix. The signature covers the fleet's name and everything
// before it. Format 2 has an extension before the signature, for fields of later releases; a release that does not know them passes
// them on.
const (
	statusFormat         = 1
	statusFormatExtended = 2
)

const statusContext = "picket status\x00"

func (s Status) signedMessage(fleet string) []byte {
	return s.appendSigned(wire.AppendBytes([]byte(statusContext), fleet))
}

func (s Status) appendSigned(b []byte) []byte {
	format := byte(statusFormat)
	if s.extension != nil {
		format = statusFormatExtended
	}
	b = append(b, format)
	b = wire.AppendBytes(b, s.Node)
	b = wire.AppendBytes(b, s.Unit)
	b = binary.AppendUvarint(b, s.Sequence)
	b = wire.AppendBytes(b, s.Body)
	if s.extension != nil {
		b = wire.AppendBytes(b, s.extension)
	}
	return b
}

func (s Status) encode() []byte {
	b := s.appendSigned(make([]byte, 0, 96+len(s.Node)+len(s.Unit)+len(s.Body)))
	return wire.AppendBytes(b, s.Signature)
}

func (s Status) digest() merkle.Digest { return merkle.DigestOf(s.encode()) }

// decodeStatus reads a status that fills b. It shares no memory with b.
func decodeStatus(b []byte) (Status, error) {
	if len(b) == 0 || (b[0] != statusFormat && b[0] != statusFormatExtended) {
		return Status{}, errors.New("the status has an unknown format")
	}
	r := &wire.Reader{Rest: b[1:]}
	s := Status{Node: string(r.Bytes()), Unit: string(r.Bytes()), Sequence: r.Uvarint()}
	s.Body = bytes.Clone(r.Bytes())
	if b[0] == statusFormatExtended {
		s.extension = bytes.Clone(r.Bytes())
	}
	s.Signature = bytes.Clone(r.Bytes())
	if r.Failed || len(r.Rest) > 0 {
		return Status{}, errors.New("the status has the wrong length")
	}
	return s, s.validate()
}

// validate rejects statuses that no host can have created.
func (s Status) validate() error {
	switch {
	case s.Node == "" || len(s.Node) > maxNameLength:
		return errors.New("the node name is missing or too long")
	case checkName(s.Node) != nil, checkName(s.Unit) != nil:
		return errors.New("a name has control characters or is not UTF-8")
	case s.Sequence > maxSequence:
		return fmt.Errorf("sequence number %d is too high", s.Sequence)
	case len(s.Unit) > maxUnit:
		return fmt.Errorf("the unit name is %d bytes long; the maximum is %d", len(s.Unit), maxUnit)
	case len(s.Body)+len(s.extension) > maxReceivedStatus:
		return fmt.Errorf("the status is %d bytes; the maximum is %d", len(s.Body)+len(s.extension), maxReceivedStatus)
	case len(s.Signature) > maxSignatureLength:
		return errors.New("the signature is too long")
	}
	return nil
}

// signedStatus is a status with the fingerprint of the certificate that signed it. Other hosts accept it only while the roster has
// the same certificate for the host.
type signedStatus struct {
	Status
	certificate [32]byte
	digest      merkle.Digest
	unchecked   bool // only the host's joint signature was checked, see jointUnit
}

// isNewerThan is a total order of a host's statuses.
func (s Status) isNewerThan(o Status) bool {
	if s.Sequence != o.Sequence {
		return s.Sequence > o.Sequence
	}
	return bytes.Compare(s.encode(), o.encode()) > 0
}

func (s Status) isWithdrawn() bool { return len(s.Body) == 0 }

// outranks is isNewerThan, except that a status signed with the current certificate (now) outranks any signed with a former one.
func (k signedStatus) outranks(o signedStatus, now [32]byte) bool {
	if (k.certificate == now) != (o.certificate == now) {
		return k.certificate == now
	}
	return k.isNewerThan(o.Status)
}
