package daemonset

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/trial"
)

const (
	// maxStatus is the limit of an encoded status in bytes. The largest one without marks has 119.
	maxStatus = 120
	// maxReceivedStatus is the limit for received statuses. It leaves room for the fields that later releases append.
	maxReceivedStatus = 2 * maxStatus
)

// statusFormat is the first byte of an encoded status. A new code or an appended field does not change the format.
const statusFormat = 1

const (
	// maxRevision is the greatest length of a revision's hash, which has at most ten digits. A longer name, which picket never
	// creates, is not sent: its beginning might be another revision's name.
	maxRevision = 10
	// maxRestarts fits into four bytes. A container in back-off reaches it after 2,500 years.
	maxRestarts = 1<<28 - 1
)

// These are the bits of an encoded status. Those that describe a pod are 0 if there is none.
const (
	bitPlaced = 1 << iota
	bitUpdating
	bitPod
	bitReady
	bitAvailable
	bitUpdated
	bitTerminating
	bitFirstIP
	bitFirstIP6
	bitSecondIP   // of the other family
	bitPhase      // the first of three, an index of phases
	bitAfterPhase = bitPhase << 3
	bitAside      = bitAfterPhase
	bitStuck      = bitAside << 1
	bitLevel12    = bitStuck << 1
)

var phases = [...]corev1.PodPhase{"", corev1.PodPending, corev1.PodRunning, corev1.PodSucceeded, corev1.PodFailed, corev1.PodUnknown}

// Encode returns the status in the form in which hosts send it: at most maxStatus bytes, and equal bytes for equal statuses. Times are
// whole seconds from 1970 to 2106. A value that does not fit is cut, limited or omitted; the rest is sent all the same.
//
//	format 1, view 12, tag 4, bits 2, generation 1-9, code 1, detail 1+24, since 4,
//	and of a pod: uid 16, addresses 0-20, revision 1+10, restarts 1-4, ready containers 2, created 4, last restart 4,
//	marks 0-1, override 0-1,
//	and of a Job: 14,
//	and of the containers: tag 1, length 1, bytes,
//	and of a trial: 5-13,
//	and of the health: 2,
//	and of an unclean stop: 3,
//	and of the last turn: 3
func (s Status) Encode() []byte {
	b := s.appendTo(make([]byte, 0, maxStatus))
	if len(b) > maxStatus && s.LastTurn != 0 {
		s.LastTurn = 0
		b = s.appendTo(b[:0])
	}
	if len(b) > maxStatus && s.Containers != "" {
		s.Containers = ""
		b = s.appendTo(b[:0])
	}
	excess := len(b) - maxStatus
	if excess > 0 {
		s.Detail = shortenText(s.Detail, maxDetail-excess)
		b = s.appendTo(b[:0])
	}
	return b
}

func (s *Status) appendTo(b []byte) []byte {
	b = append(b, statusFormat)
	b = append(b, s.View[:]...)
	b = append(b, s.Tag[:]...)
	b = binary.BigEndian.AppendUint16(b, s.flagBits())
	b = binary.AppendUvarint(b, uint64(max(s.Generation, 0)))
	b = append(b, byte(s.Code))
	b = appendText(b, shortenText(s.Detail, maxDetail))
	b = appendTime(b, s.Since)
	if s.HasPod {
		b = s.appendPod(b)
	}
	b = s.Job.appendTo(b)
	if s.HasPod && s.Containers != "" {
		b = appendText(append(b, containersTag), s.Containers)
	}
	b = appendTrial(b, s.Trial)
	b = appendHealth(b, s.Trial.Health)
	b = appendLastStop(b, s.LastStop)
	return appendLastTurn(b, s.LastTurn)
}

// containersTag precedes Status.Containers.
const containersTag = 0xf6

func (s *Status) appendPod(b []byte) []byte {
	id, _ := uuid.Parse(string(s.PodUID)) // every pod has one, see NewPod
	b = append(b, id[:]...)
	for _, ip := range statusIPs(s.PodIPs[:]) {
		b = append(b, ip.AsSlice()...)
	}
	b = appendText(b, encodableRevision(s.Revision))
	b = binary.AppendUvarint(b, uint64(min(max(s.Restarts, 0), maxRestarts)))
	b = binary.BigEndian.AppendUint16(b, s.ReadyContainers)
	b = appendTime(b, s.Created)
	b = appendTime(b, s.LastRestart)
	marks := s.marks()
	describesUpdate := s.Trial != (trial.Report{}) || s.LastStop.IsUncleanStop() || s.LastTurn > 0
	hasLaterFields := s.Job.State != 0 || s.Containers != "" || describesUpdate
	if marks != 0 || hasLaterFields {
		b = append(b, marks)
	}
	if s.Override != 0 {
		b = append(b, s.Override)
	}
	return b
}

// The marks follow the other fields of a pod, unless none is set. A release that appends further fields must write the marks even if none
// is set.
const (
	markUnstable = 1 << iota
	markOverride // its number follows
	markLabelsChanged
	markKept
	markVerdict                                       // the first of three bits
	markUnknown = byte(verdictFailed+1) * markVerdict // a byte with this or a higher value has no marks
)

func (s *Status) marks() byte {
	return byte(bitIf(s.Unstable, markUnstable) | bitIf(s.Override != 0, markOverride) | bitIf(s.LabelsChanged, markLabelsChanged) |
		bitIf(s.Kept, markKept) | uint16(s.Verdict)*markVerdict)
}

func (s *Status) flagBits() uint16 {
	bits := bitIf(s.Placed, bitPlaced) | bitIf(s.Updating, bitUpdating) | bitIf(s.Aside, bitAside) | bitIf(s.Stuck, bitStuck) | bitIf(s.Level12, bitLevel12)
	if !s.HasPod {
		return bits
	}
	bits |= bitPod | bitIf(s.Ready, bitReady) | bitIf(s.Available, bitAvailable) | bitIf(s.Updated, bitUpdated) | bitIf(s.Terminating, bitTerminating)
	ips := statusIPs(s.PodIPs[:])
	bits |= bitIf(ips[0].IsValid(), bitFirstIP) | bitIf(ips[0].Is6(), bitFirstIP6) | bitIf(ips[1].IsValid(), bitSecondIP)
	return bits | uint16(max(slices.Index(phases[:], s.Phase), 0)*bitPhase)
}

func bitIf(set bool, mask uint16) uint16 {
	if set {
		return mask
	}
	return 0
}

// encodableRevision returns the revision, or "" if it is too long or has characters that no revision has.
func encodableRevision(revision string) string {
	odd := func(r rune) bool {
		isDigit := '0' <= r && r <= '9'
		isLetter := 'a' <= r && r <= 'z'
		return !isDigit && !isLetter && r != '-'
	}
	if len(revision) > maxRevision || strings.ContainsFunc(revision, odd) {
		return ""
	}
	return revision
}

func appendText(b []byte, text string) []byte { return append(append(b, byte(len(text))), text...) }

// appendTime appends the seconds since 1970; 0 means no time.
func appendTime(b []byte, t time.Time) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(min(max(t.Unix(), 0), math.MaxUint32)))
}

// DecodeStatus decodes a status that this release or a later one has encoded. It ignores fields that a later release has appended.
// Everything else is an error: a newer format, a status that is cut short or too long, bytes that Encode would write differently, and
// a pod without a uid, which would have no name. Node, Reason and the fields that only the receiver knows stay zero.
func DecodeStatus(b []byte) (Status, error) {
	switch {
	case len(b) == 0 || len(b) > maxReceivedStatus:
		return Status{}, fmt.Errorf("cannot read a status of %d bytes", len(b))
	case b[0] != statusFormat:
		return Status{}, fmt.Errorf("cannot read a status of format %d: this release of picketd supports format %d", b[0], statusFormat)
	}
	r := reader{b[1:]}
	s := r.readStatus()
	lacksUID := s.HasPod && s.PodUID == ""
	if lacksUID || !bytes.HasPrefix(b, s.appendTo(make([]byte, 0, maxStatus))) {
		return Status{}, errors.New("cannot read a status: it is damaged")
	}
	return s, nil
}

// reader decodes a status. It reports no errors: DecodeStatus encodes the result again and compares the bytes.
type reader struct{ rest []byte }

func (r *reader) readStatus() Status {
	var s Status
	s.View = Digest(r.readBytes(len(s.View)))
	s.Tag = [4]byte(r.readBytes(len(s.Tag)))
	bits := binary.BigEndian.Uint16(r.readBytes(2))
	s.Placed = bits&bitPlaced != 0
	s.Updating = bits&bitUpdating != 0
	s.HasPod = bits&bitPod != 0
	s.Aside = bits&bitAside != 0
	s.Stuck = bits&bitStuck != 0
	s.Level12 = bits&bitLevel12 != 0
	s.Generation = int64(r.readUvarint() & math.MaxInt64)
	s.Code = Code(r.readBytes(1)[0])
	s.Detail = r.readText()
	s.Since = r.readTime()
	if s.HasPod {
		r.readPod(&s, bits)
	}
	s.Job = r.readJob()
	if s.HasPod && r.skipTag(containersTag) {
		s.Containers = r.readText()
	}
	s.Trial = r.readTrial()
	s.Trial.Health = r.readHealth()
	s.LastStop = r.readLastStop()
	s.LastTurn = r.readLastTurn()
	return s
}

func (r *reader) readPod(s *Status, bits uint16) {
	s.Ready = bits&bitReady != 0
	s.Available = bits&bitAvailable != 0
	s.Updated = bits&bitUpdated != 0
	s.Terminating = bits&bitTerminating != 0
	phase := int(bits % bitAfterPhase / bitPhase)
	if phase < len(phases) {
		s.Phase = phases[phase]
	}
	id := uuid.UUID(r.readBytes(16))
	if id != (uuid.UUID{}) {
		s.PodUID = types.UID(id.String())
	}
	six := bits&bitFirstIP6 != 0
	if bits&bitFirstIP != 0 {
		s.PodIPs[0] = r.readIP(six)
	}
	if bits&bitSecondIP != 0 {
		s.PodIPs[1] = r.readIP(!six)
	}
	s.Revision = r.readText()
	s.Restarts = int32(r.readUvarint() & maxRestarts)
	s.ReadyContainers = binary.BigEndian.Uint16(r.readBytes(2))
	s.Created = r.readTime()
	s.LastRestart = r.readTime()
	marks := r.readBytes(1)[0]
	if marks < markUnknown {
		s.Unstable = marks&markUnstable != 0
		s.LabelsChanged = marks&markLabelsChanged != 0
		s.Kept = marks&markKept != 0
		s.Verdict = podVerdict(marks / markVerdict)
		if marks&markOverride != 0 {
			s.Override = r.readBytes(1)[0]
		}
	}
}

// skipTag skips the next byte if it is tag, and reports whether it is.
func (r *reader) skipTag(tag byte) (found bool) {
	r.rest, found = bytes.CutPrefix(r.rest, []byte{tag})
	return found
}

// readBytes returns n bytes, or zeros if there are fewer.
func (r *reader) readBytes(n int) []byte {
	if len(r.rest) < n {
		return make([]byte, n)
	}
	taken := r.rest[:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *reader) readUvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	r.rest = r.rest[max(n, 0):]
	return v
}

func (r *reader) readText() string { return string(r.readBytes(int(r.readBytes(1)[0]))) }

func (r *reader) readIP(six bool) netip.Addr {
	if six {
		return netip.AddrFrom16([16]byte(r.readBytes(16)))
	}
	return netip.AddrFrom4([4]byte(r.readBytes(4)))
}

func (r *reader) readTime() time.Time {
	seconds := binary.BigEndian.Uint32(r.readBytes(4))
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(int64(seconds), 0).UTC()
}
