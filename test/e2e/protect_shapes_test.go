//go:build realhost

package e2e

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// With the default soak time, whoever waits gets the verdict, even if the canary is alone, no door has a pod, or a host is off.
func TestRealProtectionOfFewHosts(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup // t.Parallel would run only one case for each processor
	for name, shape := range map[string]fewHosts{
		"one host":         {hosts: 1},
		"no door selected": {hosts: 2, selector: "kubernetes.io/hostname: host-02"},
		"one host off":     {hosts: 3, isLastOff: true},
	} {
		running.Go(func() { t.Run(name, shape.test) })
	}
	running.Wait()
}

type fewHosts struct {
	hosts     int
	selector  string
	isLastOff bool
}

// manifest returns a daemon that crashes after 20 seconds if its image has the tag bad.
func (s fewHosts) manifest(name, dir, tag string) string {
	return strings.NewReplacer(
		"NAME", name, "DIR", dir, "TAG", tag, "CONF", "good",
		"&& exit 1;", "&& { : >/started; sleep 20; exit 1; };",
	).Replace(daemonSelecting(s.selector))
}

func (s fewHosts) test(t *testing.T) {
	f := newRealFleet(t, s.hosts, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	f.Timeout = 4 * defaultSoak
	door, dir := f.Hosts[0], t.TempDir()
	for _, tag := range []string{"good", "bad", "corrected"} {
		f.pushVersion("ship:"+tag, "")
	}
	changes := []string{"corrected", "bad", "missing"} // each is a tag, and the name of its DaemonSet
	for _, name := range changes {
		f.Run(door, s.manifest(name, dir, "good"), "apply", "--wait", "-f", "-")
	}
	f.Run(door, "", "protect")
	f.setDefaults(`"progress-deadline": "90"`)
	if s.isLastOff {
		f.Must(f.Hosts[s.hosts-1].Crash())
		f.Until("the host is unreachable", func() bool { return strings.Contains(f.Run(door, "", "get", "nodes"), "NotReady") })
	}

	var running sync.WaitGroup
	for _, name := range changes {
		running.Go(func() {
			began := time.Now()
			out, err := f.Try(door, s.manifest(name, dir, name), "apply", "--wait", "-f", "-")
			took := time.Since(began).Round(time.Second)
			t.Logf("%s, after %s: %v\n%s", name, took, err, out)
			switch {
			case name != "corrected":
				if err == nil || !strings.Contains(out+err.Error(), "rolled back") {
					t.Errorf("%s: apply has not reported a rollback", name)
				}
			case err != nil || took < defaultSoak:
				t.Errorf("the good change has ended after %s with %v", took, err)
			}
		})
	}
	running.Wait()
	history := f.Run(door, "", "history")
	f.matches(history, `corrected +2 .*Complete`)
	f.matches(history, `missing +2 .*RolledBack`)
}
