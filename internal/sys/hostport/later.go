package hostport

import "context"

type laterKey struct{}

// PublishLater marks the setup of a pod whose host ports are left out, because another pod still has them. The runtime then checks that
// the host can publish ports at all.
func PublishLater(ctx context.Context) context.Context {
	return context.WithValue(ctx, laterKey{}, true)
}

// IsPublishedLater reports whether ctx comes from PublishLater.
func IsPublishedLater(ctx context.Context) bool { return ctx.Value(laterKey{}) != nil }
