package daemonset

import "encoding/binary"

// JobStatus is the part of a Status that only Jobs have. Package job defines the values. It is zero in the status of a DaemonSet.
type JobStatus struct {
	ID       [6]byte // identifies the Job among the Jobs of its name
	State    uint8   // never 0
	Cause    uint8   // why the host is in that state; Status.Detail has the subject
	Wave     uint8   // the closed wave that the host waits for; 0 if none
	Attempts uint16
	// ExitCode is that of the last attempt. It is valid if Exited is set.
	ExitCode uint8
	Exited   bool
	// Unavailable: the host counts against the budget of a reboot, although it is not in its turn.
	Unavailable bool
}

const (
	// jobTag begins an encoded JobStatus, which follows all other fields of a status.
	jobTag = 0xf7
	// jobStatusSize includes the tag.
	jobStatusSize = 14
)

const (
	jobExited = 1 << iota
	jobUnavailable
)

func (j JobStatus) appendTo(b []byte) []byte {
	if j.State == 0 {
		return b
	}
	b = append(append(b, jobTag), j.ID[:]...)
	b = append(b, j.State, j.Cause, j.Wave, j.ExitCode, byte(bitIf(j.Exited, jobExited)|bitIf(j.Unavailable, jobUnavailable)))
	return binary.BigEndian.AppendUint16(b, j.Attempts)
}

func (r *reader) readJob() (j JobStatus) {
	if len(r.rest) == 0 || r.rest[0] != jobTag {
		return j
	}
	b := make([]byte, jobStatusSize-1)
	r.rest = r.rest[1+copy(b, r.rest[1:]):] // if bytes are missing, the encoding of the result differs
	j.ID = [6]byte(b)
	b = b[len(j.ID):]
	j.State, j.Cause, j.Wave, j.ExitCode = b[0], b[1], b[2], b[3]
	j.Exited = b[4]&jobExited != 0
	j.Unavailable = b[4]&jobUnavailable != 0
	j.Attempts = binary.BigEndian.Uint16(b[5:])
	return j
}
