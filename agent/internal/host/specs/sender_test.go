package specs

import (
	"fmt"
	"testing"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
)

func TestWhichChangesAreHeldBack(t *testing.T) {
	now := time.Unix(1e9, 0)
	shown := func(s *daemonset.Status) { s.Since = now.Add(time.Hour) }
	for _, c := range []struct {
		name   string
		hosts  int
		change func(*daemonset.Status)
		flush  bool
		held   bool
	}{
		{"only shown, in a small fleet", batchFrom - 1, shown, false, false},
		{"only shown", batchFrom, shown, false, true},
		{"only shown, at a shutdown", batchFrom, shown, true, false},
		{"read by the rule", batchFrom, func(s *daemonset.Status) { s.Available = false }, false, false},
	} {
		d := &Entry{Common: daemonset.Common{Roster: map[string]daemonset.Entry{}}}
		for i := range c.hosts {
			d.Common.Roster[fmt.Sprint(i)] = daemonset.Entry{}
		}
		s := daemonset.Status{Placed: true, HasPod: true, Ready: true, Available: true, Since: now}
		d.StatusToSend(daemonset.Decision{Status: s}, true, now)
		c.change(&s)
		if held := d.StatusToSend(daemonset.Decision{Status: s}, c.flush, now) != s; held != c.held {
			t.Errorf("%s: held back: %t", c.name, held)
		}
		if c.held && d.StatusToSend(daemonset.Decision{Status: s}, false, d.WakeUp()) != s {
			t.Errorf("%s: the change is not sent at the wake-up at %s", c.name, d.WakeUp())
		}
	}
}
