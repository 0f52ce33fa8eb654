package trust

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// Who reads the log can tell an agent that was stopped from one whose last lines are missing.
func TestAuditBeginsAndEndsWithTheAgent(t *testing.T) {
	var log bytes.Buffer
	cfg := agenttest.FleetConfig(t, "host-01")
	cfg.Cluster.Bind, cfg.API.Listen, cfg.Metrics.Listen = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError, ReplaceAttr: withoutTime}))
	cfg.Version = "v1"
	agenttest.Boots(t, cfg, "host-01")
	const want = "level=INFO msg=audit node=host-01 auditing=begins version=v1 seq=1\nlevel=INFO msg=audit node=host-01 auditing=ends seq=2\n"
	if log.String() != want {
		t.Errorf("%s", &log)
	}
}

func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}
