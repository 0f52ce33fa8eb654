package agent_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// When many hosts have news at once, requests do not wait until all of it is published.
func TestNewsOfManyHosts(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		h := agenttest.NewHost(t)
		h.Boot()
		defer h.Stop()
		l, worked := h.Loop, time.Duration(0)
		const count = 100
		shown := func() int { return l.Cache.Len(nodes.Resource) - 1 }
		if err := h.Do(func() error {
			l.Now = func() time.Time { worked += time.Millisecond; return time.Now().Add(worked) } // this host is slow
			for i := range count {
				name := fmt.Sprintf("other-%02d", i)
				l.Hosts.Members[name] = hosts.Member{Listed: true, Alive: true}
				l.Hosts.PendingChangeOf(name).Moved = true
			}
			l.Hosts.PublishChanges()
			if n := shown(); n == 0 || n > count/2 {
				t.Errorf("%d of %d hosts are published in one turn", n, count)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if n := shown(); n != count {
			t.Errorf("%d of %d hosts are published", n, count)
		}
	})
}
