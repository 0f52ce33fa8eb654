// Package fleetlevel says which formats and features the hosts of a fleet may use. Every release knows those up to one level, Known, and
// reads all of them; hosts of several releases write only what the fleet's level has. The fleet is raised to a level when all its
// hosts know it: by itself after a day, in which the last host that was upgraded can go back, or at once by an admin.
//
// A release that stores or sends something new gets a level of its own, and a line in docs/upgrades.md.
package fleetlevel

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Known is the newest level that this release knows. The first release has 0.
const Known = 7

// Guarded is the level from which on hosts get only the Secrets and ConfigMaps that they need, and refuse what was signed with a
// certificate that is replaced, revoked or expired.
const Guarded = 2

// Joint is the level from which on a host also signs all its statuses together, so that a host that starts need not check each.
const Joint = 3

// Waves is the level of the hosts that know updates in waves. These need no raise, but no host beside them that does not know them.
const Waves = 4

// Images is the level of the hosts that give images to each other, and from which on all hosts of a fleet run the same image of a revision.
const Images = 5

// Tags is the level of the hosts that do the latter without a raise, as soon as all know it.
const Tags = 6

// Wait is how long all hosts know a level before the fleet is raised to it by itself.
const Wait = 24 * time.Hour

// Host is one host as it says itself.
type Host struct {
	Name    string
	Release string // of its picketd; "" when the host was never heard
	Level   uint   // the newest that it knows
}

// Status is what a host knows of the fleet's level.
type Status struct {
	metav1.TypeMeta `json:",inline"`
	Level           uint `json:"level"` // in force
	// Next is what all hosts know; above Level when the fleet can be raised.
	Next uint `json:"next"`
	// RaisedAt is when the fleet is raised to Next by itself.
	RaisedAt *metav1.Time `json:"raisedAt,omitempty"`
	// Newest is what some host knows, HeldBackBy the hosts that know less.
	Newest     uint     `json:"newest"`
	HeldBackBy []string `json:"heldBackBy,omitempty"`
	// Releases are the releases of picketd in the fleet, the most frequent first.
	Releases []Release `json:"releases"`
}

// Unprotected returns a warning if the fleet's Secrets are not protected yet, and "" otherwise.
func (s Status) Unprotected() string {
	const risk = "every host has every Secret, unencrypted on its disk, and certificates cannot be revoked"
	switch {
	case s.Level >= Guarded:
		return ""
	case s.Next >= Guarded:
		return risk + ": run picket raise to end this now; hosts cannot be downgraded afterwards"
	}
	return risk + ": upgrade picketd on all hosts, then run picket raise"
}

// Release is one release of picketd, with the hosts that run it.
type Release struct {
	Version string   `json:"version"`
	Hosts   []string `json:"hosts"`
}

// Sum makes the status of a fleet. hosts are all that are in the roster, heard or not.
func Sum(level uint, hosts []Host) Status {
	s := Status{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "FleetLevel"}, Level: level, Newest: level, Releases: []Release{}}
	releases := map[string][]string{}
	for i, h := range hosts {
		s.Newest = max(s.Newest, h.Level)
		if s.Next = min(s.Next, h.Level); i == 0 {
			s.Next = h.Level
		}
		releases[h.Release] = append(releases[h.Release], h.Name)
	}
	s.Next = max(s.Next, level) // a host that came back with an older release takes nothing back
	for _, h := range hosts {
		if h.Level < s.Newest {
			s.HeldBackBy = append(s.HeldBackBy, h.Name)
		}
	}
	slices.Sort(s.HeldBackBy)
	for _, version := range slices.Sorted(maps.Keys(releases)) {
		slices.Sort(releases[version])
		s.Releases = append(s.Releases, Release{Version: version, Hosts: releases[version]})
	}
	slices.SortStableFunc(s.Releases, func(a, b Release) int { return cmp.Compare(len(b.Hosts), len(a.Hosts)) })
	return s
}
