package trial

import (
	"testing"
	"time"
)

// An exit has the runtime's time, and readiness has the agent's. A busy agent reports a container as ready that has already exited.
func TestExitThatIsReportedLate(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	crash, unready := Cause{Reason: Exited, ExitCode: 78}, Cause{Reason: NotReady}
	first, second := Exit{Cause: crash, Started: at(2), At: at(1)}, Exit{Cause: crash, Started: at(5), At: at(4)}
	type step struct {
		phase   Phase
		ready   bool
		changed int64
		exit    Exit
	}
	for name, tt := range map[string]struct {
		steps       []step
		cause       Cause
		disruptions int
	}{
		"with the loss of readiness":  {[]step{{Running, true, 2, Exit{}}, {Running, false, 3, first}}, crash, 1},
		"after the loss of readiness": {[]step{{Running, true, 2, Exit{}}, {Running, false, 3, Exit{}}, {Running, false, 3, first}}, crash, 1},
		"after the restart":           {[]step{{Running, true, 2, Exit{}}, {Running, true, 5, first}}, crash, 1},
		"twice": {
			[]step{{Running, true, 2, Exit{}}, {Running, false, 3, first}, {Running, true, 5, first}, {Running, false, 6, second}}, crash, 2,
		},
		"a counted exit explains no later loss": {
			[]step{{Running, true, 2, Exit{}}, {Running, true, 5, first}, {Running, false, 9, first}}, unready, 2,
		},
		"an exit after a reboot explains no later loss": {
			[]step{{Resuming, false, 3, first}, {Resuming, true, 5, first}, {Running, false, 9, first}}, unready, 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := Record{Seen: at(2)}
			for _, s := range tt.steps {
				for range 2 { // a repeated observation changes nothing
					r = r.Observe(Pod{Ready: s.ready, Changed: at(s.changed), Exit: s.exit}, s.phase, at(s.changed))
				}
			}
			if r.Cause != tt.cause || r.Late != tt.disruptions {
				t.Errorf("got %d disruptions, the last by %v; want %d, the last by %v", r.Late, r.Cause, tt.disruptions, tt.cause)
			}
		})
	}
}
