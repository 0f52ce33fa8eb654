package objects

import (
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/cluster"
)

// LookupFailure records why a door could not get the digest of a tag from the registry. The doors retry while it is stored. Releases below
// level 7 ignore it, and drop it when they write Images.
type LookupFailure struct {
	Host    string    `json:"host"` // the door
	At      time.Time `json:"at"`   // by that door's clock
	Message string    `json:"message"`
	// Unreachable is true for an outage and false for a refusal.
	Unreachable bool `json:"unreachable,omitempty"`
	// RetryAfterSeconds is the registry's Retry-After, counted from At.
	RetryAfterSeconds int64 `json:"retryAfterSeconds,omitempty"`
	// Fallback means that pods run an image that the registry has not confirmed: the revision's digest or, without one, their hosts' local
	// copies. They are replaced if the registry returns another digest.
	Fallback bool `json:"fallback,omitempty"`
	// Imported means that the fallback is an image that a user has imported.
	Imported bool `json:"imported,omitempty"`
}

// maxClockSkew is how far a door's clock may be ahead for its Retry-After to count on another host.
const maxClockSkew = time.Minute

// Wait returns how much of Retry-After is left.
func (f LookupFailure) Wait(now time.Time) time.Duration {
	if f.RetryAfterSeconds <= 0 || f.At.Sub(now) > maxClockSkew {
		return 0
	}
	return max(f.At.Add(time.Duration(f.RetryAfterSeconds)*time.Second).Sub(now), 0)
}

// Failures returns the failed lookups of a revision by reference.
func (i Images) Failures(revision string) map[string]LookupFailure { return i.find(revision).Failures }

// WithFailure returns the images with a failed lookup of a revision, which becomes the last. digest is the fallback, or DigestUnknown.
func (i Images) WithFailure(revision, ref, digest string, failure LookupFailure) Images {
	all := i.With(revision, map[string]string{ref: digest})
	last := &all.Revisions[len(all.Revisions)-1]
	if last.Failures == nil {
		last.Failures = map[string]LookupFailure{}
	}
	last.Failures[ref] = failure
	return all
}

// ReplacedBy returns the images after a revision has become current. If that revision has run before, its fallbacks become final: an undo
// returns to the same images. The unusable digests become DigestPending in all revisions.
func (i Images) ReplacedBy(revision string, unusable []string) Images {
	list := slices.Clone(i.Revisions)
	for n := range list {
		r := &list[n]
		r.Digests, r.Failures, r.Unusable = maps.Clone(r.Digests), maps.Clone(r.Failures), maps.Clone(r.Unusable)
		maps.DeleteFunc(r.Failures, func(_ string, f LookupFailure) bool { return r.Revision == revision && f.Fallback })
		for ref, digest := range r.Digests {
			if slices.Contains(unusable, digest) {
				r.markUnusable(ref)
			}
		}
	}
	return Images{Revisions: list}
}

func (r *RevisionImages) markUnusable(ref string) {
	if r.Unusable == nil {
		r.Unusable = map[string]string{}
	}
	r.Unusable[ref], r.Digests[ref] = r.Digests[ref], DigestPending
	delete(r.Failures, ref)
}

// Tried returns the digest that a revision last had for a reference, even if it was unusable; "" if it is unknown.
func (i Images) Tried(revision, ref string) string {
	r := i.find(revision)
	if r.Digests[ref] == DigestPending {
		return r.Unusable[ref]
	}
	return r.Digests[ref]
}

// IsLast reports whether no other revision was resolved after this one. That is false after an undo.
func (i Images) IsLast(revision string) bool {
	list := i.WithoutNext().Revisions
	return len(list) > 0 && list[len(list)-1].Revision == revision
}

// ImagesWrittenOften reports whether half of the writes available for one generation of the DaemonSet are used. The other half is reserved
// for digests.
func ImagesWrittenOften(images cluster.Version, generation uint64) bool {
	return images.Generation >= generation<<imagesShift+1<<(imagesShift-1)
}
