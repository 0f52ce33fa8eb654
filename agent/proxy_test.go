package agent_test

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

func TestAHostReportsAnInvalidProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://ana:first#second@proxy.test:3128")
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.After(15 * time.Second)

		report := h.Loop.Node.Report.Problems["ProxyInvalid"].Message
		if !strings.Contains(report, "HTTPS_PROXY in picketd's environment") || strings.Contains(report, "second") {
			t.Errorf("the host reports %q", report)
		}
	})
}
