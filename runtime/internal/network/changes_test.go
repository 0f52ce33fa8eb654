package network

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestFailedSubscriptionChecksPeriodically(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		const unknownProtocol = 1000
		var log strings.Builder
		n := &Network{cfg: Config{SyncInterval: 10 * time.Second}, log: slog.New(slog.NewTextHandler(&log, nil))}
		ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second)
		defer cancel()
		checks := 0
		n.subscribe(ctx, func() { checks++ }, unknownProtocol)
		if checks != 4 || strings.Count(log.String(), "cannot subscribe") != 1 {
			t.Errorf("%d checks in 35 s, want 4, and one warning:\n%s", checks, &log)
		}
	})
}
