package api

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestAServiceProxyMayRestart(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var p ServiceProxy
		disconnect := p.connect()
		time.Sleep(time.Hour)
		disconnect()
		if time.Sleep(proxyRestartTime - time.Second); !p.Runs() {
			t.Error("a restarting proxy counts as missing")
		}
		if time.Sleep(time.Second); p.Runs() {
			t.Error("a stopped proxy counts as running")
		}
	})
}
