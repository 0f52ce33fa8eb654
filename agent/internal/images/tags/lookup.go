package tags

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/runtime"
)

const (
	// lookupTimeout limits the lookups of one revision. Each request may take 30 s, and a login with a token takes three requests.
	lookupTimeout = 2 * time.Minute
	// maxFailureMessage limits the registry's error in objects.LookupFailure, in bytes.
	maxFailureMessage = 600
)

type imageResolver interface {
	ResolveImage(ctx context.Context, r runtime.ImageRequest) (runtime.ResolvedImage, error)
}

// tagLookup is one lookup of a tag: the request and, after run, the result.
type tagLookup struct {
	request runtime.ImageRequest
	// running is the digest that the revision's pod runs on this host, if that makes a request unnecessary.
	running string

	digest   string // confirmed, or with err the local copy; may be ""
	archived bool   // this host has the tag from an archive in imagesDir, which counts for no other host
	err      error
}

func runLookups(ctx context.Context, resolver imageResolver, lookups []tagLookup) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var running sync.WaitGroup
	for n := range lookups {
		running.Go(func() { lookups[n].run(ctx, resolver) })
	}
	running.Wait()
}

func (q *tagLookup) run(ctx context.Context, resolver imageResolver) {
	local, err := resolver.ResolveImage(ctx, runtime.ImageRequest{Ref: q.request.Ref, Policy: runtime.PullNever})
	q.archived = local.Imported
	switch {
	case errors.Is(err, runtime.ErrUnavailable):
		q.err = err
	case q.running != "" && !q.archived:
		q.digest = q.running
	default:
		found, err := resolver.ResolveImage(ctx, q.request)
		q.digest, q.err = found.Digest, err
		if found.Warning != "" && q.request.Digest == "" {
			q.err = &runtime.LookupError{Err: errors.New(found.Warning), Unreachable: true}
		}
	}
}

func (q *tagLookup) newFailure(host string, now time.Time) objects.LookupFailure {
	text := q.err.Error()
	f := objects.LookupFailure{Host: host, At: now.UTC(), Message: strings.ToValidUTF8(text[:min(len(text), maxFailureMessage)], "")}
	if failed := (*runtime.LookupError)(nil); errors.As(q.err, &failed) {
		f.Unreachable, f.RetryAfterSeconds = failed.Unreachable, int64((failed.RetryAfter+time.Second-1)/time.Second)
	}
	return f
}

// tagState is the stored state of one tag of the current revision.
type tagState struct {
	ref, revision string
	policy        corev1.PullPolicy
	digest        string // or objects.DigestUnknown, objects.DigestPending
	stored        bool   // false until the first lookup has ended
	failure       objects.LookupFailure
	failed        bool // failure is set
}

// isNew reports whether pods wait for the first lookup.
func (t tagState) isNew() bool { return !t.stored || t.digest == objects.DigestPending }

// isFinal reports whether the digest needs no further lookup, as long as hosts can pull it.
func (t tagState) isFinal() bool { return objects.IsDigest(t.digest) && !t.failed }

// newLookup returns the lookup of a tag. running is the digest that the revision's pod runs on this host, if any.
func (t tagState) newLookup(h imageHistory, running string) tagLookup {
	q := tagLookup{request: runtime.ImageRequest{Ref: t.ref, Policy: runtime.PullPolicy(t.policy)}}
	switch {
	case objects.IsDigest(t.digest):
		q.request.Policy = runtime.PullAlways
	case t.policy == corev1.PullAlways && t.failed: // the pod may run a local copy
	case t.policy != corev1.PullAlways && t.digest == objects.DigestPending:
		q.request.Policy, q.request.Digest, q.running = runtime.PullAlways, h.previousImage(t.ref, t.revision).digest, running
	default:
		q.running = running
	}
	return q
}

// needsRestart reports whether pods may run another image than the confirmed digest, so that only a new revision brings it to all hosts.
func (t tagState) needsRestart(h imageHistory, confirmed string) bool {
	if objects.IsDigest(t.digest) {
		return confirmed != t.digest
	}
	return t.failure.Fallback && h.hasRunningPod(t.revision)
}

// fallbackDigest returns the digest to store after a failed lookup, and completes the failure.
//
// A refusal has no fallback: each host asks the registry itself, because it may have other credentials or mirrors, and keeps its old pod if
// it is refused too. In an outage the revision gets the previous revision's image. A local copy may be older, and counts only if no pod has
// run the tag.
func (t tagState) fallbackDigest(h imageHistory, q *tagLookup, f *objects.LookupFailure) string {
	previous := h.previousImage(t.ref, t.revision)
	digest := objects.DigestUnknown
	switch {
	case objects.IsDigest(t.digest):
		digest = t.digest
	case t.policy != corev1.PullAlways:
		return objects.DigestUnknown
	case h.hasRunningPod(t.revision): // its hosts have already chosen an image
	case f.Unreachable && previous.digest == "" && !previous.unknown && !previous.dropped:
		digest = q.digest
	case f.Unreachable || h.isImported(t.ref, previous.digest):
		digest = previous.digest
	}
	f.Imported = h.isImported(t.ref, digest) || (t.failure.Imported && digest == t.digest) // the importing door may be gone by now
	f.Fallback = objects.IsDigest(digest) || t.failure.Fallback || (t.failed && f.Unreachable && !q.archived && h.hasRunningPod(t.revision))
	return digest
}

// isNewFailure reports whether a failure differs enough from the stored failure to justify a write.
func (t tagState) isNewFailure(f objects.LookupFailure) bool {
	was := t.failure
	return f.Fallback != was.Fallback || f.Imported != was.Imported || f.RetryAfterSeconds > 0 ||
		f.Unreachable != was.Unreachable || (f.Host == was.Host && f.Message != was.Message)
}
