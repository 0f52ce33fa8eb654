package image

import (
	"context"
	"errors"
	"net/http"
	"time"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
)

// LookupError means that no registry returned the digest of a reference.
type LookupError struct {
	Err error
	// Unreachable is true for an outage: no connection, no response in time, or a status such as 503. It is false for a refusal: a status
	// such as 401, 404 or 429, or a certificate that is not trusted.
	Unreachable bool
	// RetryAfter is how long the registry asked clients to wait; 0 if it did not.
	RetryAfter time.Duration
}

func (e *LookupError) Error() string { return e.Err.Error() }
func (e *LookupError) Unwrap() error { return e.Err }

// newLookupError converts an error of classifyError into a LookupError.
func newLookupError(err error) error {
	failed := &LookupError{Err: err, Unreachable: isOutage(err) || errors.Is(err, context.DeadlineExceeded)}
	if limited := (*limitedError)(nil); errors.As(err, &limited) {
		failed.RetryAfter = max(time.Until(limited.limit.Until), 0)
	}
	return failed
}

// isOutage reports whether an error of classifyError means that no registry answered. Only then may an image that is present be used instead.
// A rate limit is an answer.
func isOutage(err error) bool {
	status := remoteerrors.ErrUnexpectedStatus{}
	return errors.Is(err, errUnreachable) && (!errors.As(err, &status) || status.StatusCode != http.StatusTooManyRequests)
}
