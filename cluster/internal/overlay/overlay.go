// Package overlay decides which hosts send changes to each other.
package overlay

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
)

// fanOut is the number of children of a host in the tree. A host with children sends each change that many times.
const fanOut = 4

// Neighbours returns the hosts to which self sends changes: its parent and children in a tree over the sorted names, and both neighbours on
// a ring in another order, so that an undetected failure isolates no host. The tree's diameter is two hops for up to five hosts, and
// twelve for 5,000. names lists the live hosts, with or without self. The first inTree results are neighbours in the tree.
func Neighbours(self string, names []string) (found []string, inTree int) {
	all := slices.Clone(names)
	if !slices.Contains(all, self) {
		all = append(all, self)
	}
	slices.Sort(all)
	add := func(name string) {
		if name != self && !slices.Contains(found, name) {
			found = append(found, name)
		}
	}
	at := slices.Index(all, self)
	if at > 0 {
		add(all[(at-1)/fanOut])
	}
	for child := at*fanOut + 1; child <= at*fanOut+fanOut && child < len(all); child++ {
		add(all[child])
	}
	inTree = len(found)
	next, previous := Ring(self, all)
	add(next)
	add(previous)
	return found, inTree
}

// Ring returns the hosts after and before this one on the ring; self if there is no other host.
func Ring(self string, names []string) (next, previous string) {
	own := ringPosition(self)
	next, previous, nearest, farthest := self, self, uint64(math.MaxUint64), uint64(0)
	for _, name := range names {
		if name == self {
			continue
		}
		distance := ringPosition(name) - own
		if distance <= nearest {
			next, nearest = name, distance
		}
		if distance >= farthest {
			previous, farthest = name, distance
		}
	}
	return next, previous
}

func ringPosition(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint64(sum[:])
}
