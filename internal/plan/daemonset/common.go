package daemonset

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// Digest is a hash of a view of a DaemonSet. Hosts that send the same digest have the same inputs for the rule of rolling updates. A host
// that sends the zero Digest acknowledges no view. The first bit is not part of the hash, see markLapsed. See also rosterTag.
type Digest [12]byte

const bitLapsed = 0x80

// markLapsed returns the digest that a host sends while it acknowledges no view: that of its last acknowledged view, with a mark. It shows
// that the host still knows the hosts in that view, which they need for their turns (Turn.isKnownBy).
func (d Digest) markLapsed() Digest {
	if d != (Digest{}) {
		d[0] |= bitLapsed
	}
	return d
}

// clearLapsed returns the digest without the mark of markLapsed.
func (d Digest) clearLapsed() Digest {
	d[0] &^= bitLapsed
	return d
}

// rosterTag returns the first four bytes. They depend only on the names in the roster, except in a JobDigest.
func (d Digest) rosterTag() uint32 {
	d = d.clearLapsed()
	return binary.BigEndian.Uint32(d[:])
}

// Version is the compact identity of a version of a DaemonSet. A change of a ConfigMap that restarts the pods is a new version.
type Version struct {
	Generation uint64
	Tag        [4]byte // the beginning of the hash of its content; the last two bytes are Common.Changes where there are any
}

// isAtLeast reports whether v is w or a later version. For concurrent writes it is false in both directions.
func (v Version) isAtLeast(w Version) bool {
	if v.Generation != w.Generation {
		return v.Generation > w.Generation
	}
	changes := binary.BigEndian.Uint16(v.Tag[2:]) - binary.BigEndian.Uint16(w.Tag[2:]) // the count may have wrapped around to 0
	return v.sameSpec(w) && int16(changes) >= 0
}

// sameSpec reports whether two versions differ at most in their generation and in Common.Changes.
func (v Version) sameSpec(w Version) bool { return [2]byte(v.Tag[:]) == [2]byte(w.Tag[:]) }

// Entry is a host's entry in the roster.
type Entry struct {
	Number uint64
	// Out is set if the host is reaped, has left or was deleted. Such a host does not count.
	Out bool
}

// Exclusion lets the update to a version continue without a host, as long as the host has this entry in the roster or a lower one.
type Exclusion struct {
	Entry uint64
	// Lifted is set if a door has lifted the exclusion. The host counts again, and is not excluded again with that entry.
	Lifted bool
}

// Common is the view of one DaemonSet, apart from the object itself. It is equal on hosts that have received the same data, and each of its
// parts only moves to newer versions.
type Common struct {
	Generation uint64
	Hash       [32]byte // of the version's content
	// Configs are the versions of the ConfigMaps and Secrets that belong to the revision together with the template, in the same
	// order on all hosts.
	Configs []byte
	// Changes is the total number of writes to those objects.
	Changes uint64
	// Exclusions are valid for this version only.
	Exclusions map[string]Exclusion
	Roster     map[string]Entry
	// Names are the sorted keys of Roster. If the caller omits them, they are sorted on every use.
	Names []string
	// Level is the fleet level, see package fleetlevel. The digest depends on it.
	Level uint
	Stage Stage
}

func (c Common) sortedNames() []string {
	if len(c.Names) == len(c.Roster) {
		return c.Names
	}
	return sortedKeys(c.Roster)
}

// Version returns the DaemonSet's version in the view.
func (c Common) Version() Version {
	v := Version{c.Generation, [4]byte(c.Hash[:])}
	if c.Changes > 0 {
		binary.BigEndian.PutUint16(v.Tag[2:], uint16(c.Changes))
	}
	return v
}

// Digest returns the hash of the whole view. It reads the whole roster, so the caller should cache the result.
func (c Common) Digest() Digest {
	b := c.encodeVersionAndHosts()
	b = binary.AppendUvarint(append(b, 0), uint64(c.Level))
	sum := sha256.Sum256(c.appendStage(b))

	// The roster tag replaces the beginning.
	b = b[:0]
	for _, node := range c.sortedNames() {
		b = appendText(b, node)
	}
	names := sha256.Sum256(b)
	copy(sum[:4], names[:])
	return Digest(sum[:]).clearLapsed()
}

// JobDigest is Digest for the view of a Job. It has no roster tag, because the hosts of a Job never change, and it is equal at all levels.
func (c Common) JobDigest() Digest {
	sum := sha256.Sum256(c.appendStage(c.encodeVersionAndHosts()))
	return Digest(sum[:]).clearLapsed()
}

// encodeVersionAndHosts returns the beginning of the input of a digest.
func (c Common) encodeVersionAndHosts() []byte {
	b := binary.BigEndian.AppendUint64(nil, c.Generation)
	b = append(b, c.Hash[:]...)
	b = binary.AppendUvarint(b, uint64(len(c.Configs)))
	b = append(b, c.Configs...)

	for _, node := range sortedKeys(c.Exclusions) {
		e := c.Exclusions[node]
		if !c.isObsolete(node, e) {
			b = appendText(b, node)
			b = binary.AppendUvarint(b, e.Entry<<1|uint64(oneIf(e.Lifted)))
		}
	}

	b = append(b, 0)
	for _, node := range c.sortedNames() {
		b = appendText(b, node)
		b = binary.AppendUvarint(b, c.Roster[node].Number<<1|uint64(oneIf(c.Roster[node].Out)))
	}
	return b
}

// appendStage appends the end of the input of a digest, which only an update in waves has.
func (c Common) appendStage(b []byte) []byte {
	if c.Stage.Waves == 0 {
		return b
	}
	b = binary.AppendUvarint(append(b, 0, 0), uint64(c.Stage.Number))
	return appendText(b, c.Stage.Stored)
}

// sortedKeys returns the keys of a map, sorted.
func sortedKeys[T any](m map[string]T) []string {
	names := make([]string, 0, len(m))
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Excluded reports whether the update continues without a host.
func (c Common) Excluded(node string) bool {
	e := c.Exclusions[node]
	return !e.Lifted && e.Entry >= max(c.Roster[node].Number, 1)
}

// isLifted reports whether the host was excluded with its present entry and the exclusion was lifted.
func (c Common) isLifted(node string) bool {
	e := c.Exclusions[node]
	return e.Lifted && e.Entry >= max(c.Roster[node].Number, 1)
}

// isObsolete reports whether an exclusion can have no more effect, because the host has raised its entry above it or is out of the roster.
// Such an exclusion is not part of the view, so every host may drop it independently.
func (c Common) isObsolete(node string, e Exclusion) bool {
	return e.Entry < c.Roster[node].Number || c.Roster[node].Out
}

// isCounted reports whether the rule considers a host.
func (c Common) isCounted(node string) bool {
	e, listed := c.Roster[node]
	return listed && !e.Out && !c.Excluded(node)
}
