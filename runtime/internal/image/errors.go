package image

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// isUnreachable reports whether an error means that no registry could respond: no connection, no DNS record, no response, or a status such
// as 503. An untrusted certificate does not count: there is a server, but it may not be the registry.
func isUnreachable(err error) bool {
	if status := (remoteerrors.ErrUnexpectedStatus{}); errors.As(err, &status) {
		return isUnavailableStatus(status.StatusCode)
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Op != "remote error" && op.Op != "local error" // TLS alerts: there is a server
	}
	if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() {
		return true
	}
	// A plain EOF may come from containerd. One from the registry is wrapped in a url.Error.
	request, silent := (*url.Error)(nil), (*idleTimeoutError)(nil)
	return errors.As(err, &silent) || errors.Is(err, io.ErrUnexpectedEOF) || (errors.As(err, &request) && errors.Is(request, io.EOF))
}

// isUnavailableStatus reports whether an HTTP status is about the registry's state and not about the image or the login.
func isUnavailableStatus(status int) bool {
	return status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}

// hasStatus reports whether an error is a registry's response with an unexpected status.
func hasStatus(err error) bool { return errors.As(err, &remoteerrors.ErrUnexpectedStatus{}) }

// isRefused reports whether another login may succeed. Registries also return "not found" for images that a login may not see.
func isRefused(err error) bool { return isAuthError(err) || errdefs.IsNotFound(err) }

// isAuthError reports whether a registry rejected the login.
func isAuthError(err error) bool {
	if status := (remoteerrors.ErrUnexpectedStatus{}); errors.As(err, &status) {
		return status.StatusCode == http.StatusUnauthorized || status.StatusCode == http.StatusForbidden
	}
	return errors.Is(err, docker.ErrInvalidAuthorization)
}

// pullError is an error with a text for users: it has the registry's answer and no secrets. Unwrap returns the cause.
type pullError struct {
	text  string
	cause error
}

func (e *pullError) Error() string { return e.text }
func (e *pullError) Unwrap() error { return e.cause }

// newPullError returns an error that explains to users why an image could not be pulled.
func newPullError(image imageName, err error) error {
	name := image.record + ": " // containerd begins some errors with it
	return &pullError{"cannot pull " + name + strings.TrimPrefix(describePullError(err), name), err}
}

// withNote appends a note to the message of an error. It returns nil if err is nil.
func withNote(err error, note string) error {
	if err == nil || note == "" {
		return err
	}
	return &pullError{err.Error() + note, err}
}

func describePullError(err error) string {
	status := remoteerrors.ErrUnexpectedStatus{}
	switch {
	case errors.As(err, &status):
		text := hostAndPath(status.RequestURL) + " responded with " + status.Status
		if body := (docker.Errors{}); errors.As(err, &body) {
			text += ": " + containerd.OneLine(body.Error())
		}
		return text
	case errors.Is(err, docker.ErrInvalidAuthorization):
		return "the registry requires a login (imagePullSecrets), or rejected the login that was sent: " + redactedText(err)
	case isNoSpace(err):
		return "containerd's disk is full: " + redactedText(err)
	}
	return redactedText(err)
}

// isNoSpace reports whether containerd's disk is full. Only the error's text shows this.
func isNoSpace(err error) bool { return strings.Contains(err.Error(), "no space left on device") }

// redactedText returns the error's text without the queries of URLs, which often contain keys to storage.
func redactedText(err error) string {
	s := err.Error()
	if u := (*url.Error)(nil); errors.As(err, &u) {
		s = strings.ReplaceAll(s, u.URL, hostAndPath(u.URL))
	}
	return containerd.OneLine(s)
}

func hostAndPath(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return "the registry"
	}
	return u.Host + u.Path
}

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

// isOutage reports whether an error of classifyError is an outage, the only case in which a local image may be used. A rate limit is not.
func isOutage(err error) bool {
	status := remoteerrors.ErrUnexpectedStatus{}
	return errors.Is(err, errUnreachable) && (!errors.As(err, &status) || status.StatusCode != http.StatusTooManyRequests)
}
