package agent

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent/internal/nodes"
)

// When many hosts have news at once, requests do not wait until all of it is published.
func TestNewsOfManyHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newTestHost(t)
		h.boot()
		defer h.stop()
		l, worked := h.loop, time.Duration(0)
		const hosts = 100
		shown := func() int { return l.cache.Len(nodes.Resource) - 1 }
		if err := h.do(func() error {
			l.now = func() time.Time { worked += time.Millisecond; return time.Now().Add(worked) } // this host is slow
			for i := range hosts {
				name := fmt.Sprintf("other-%02d", i)
				l.members[name] = member{Listed: true, Alive: true}
				l.pendingChangeOf(name).moved = true
			}
			l.publishChanges()
			if n := shown(); n == 0 || n > hosts/2 {
				t.Errorf("%d of %d hosts are published in one turn", n, hosts)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if n := shown(); n != hosts {
			t.Errorf("%d of %d hosts are published", n, hosts)
		}
	})
}
