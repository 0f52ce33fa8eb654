package cluster

import (
	"net/http"
	"testing"
	"time"
)

// A host that was down or cut off while another one got a new certificate does not answer to the old one, not even with its first answer.
func TestAHostThatWasAwayAsksForTheRosterFirst(t *testing.T) {
	for name, away := range map[string]func(f *agents, sleeper *agent, meanwhile func()){
		"down": func(f *agents, sleeper *agent, meanwhile func()) {
			sleeper.stop()
			meanwhile()
			sleeper.start(f.list[0])
		},
		"cut off": func(f *agents, sleeper *agent, meanwhile func()) {
			f.net.Partition([]string{sleeper.name}, []string{"host-00", "host-01", "stolen"})
			meanwhile()
			f.net.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAgents(t, 43, lossless, func(t *testing.T, f *agents) {
				hosts := f.addMany(3)
				stolen := f.add("stolen", true, hosts[0])
				f.within(settles, "they meet", f.met)
				old, sleeper := stolen.identity().Certificate, hosts[2]
				away(f, sleeper, func() {
					time.Sleep(time.Minute)
					stolen.certify(f.authority)
					f.within(settles, "the others know the new one", func() bool {
						return hosts[0].roster.Replaced("stolen", old.Leaf.NotBefore) && hosts[1].roster.Replaced("stolen", old.Leaf.NotBefore)
					})
				})
				c := stolen.rogueClient(old)
				defer c.CloseIdleConnections()
				digest := sleeper.r.sets.digest()
				refused := 0
				for range 200 {
					code, answer := post(c, sleeper, pathCompare, digest[:])
					if code == http.StatusOK {
						t.Fatalf("after %d refusals the old certificate is answered: %q", refused, answer)
					}
					if code == http.StatusForbidden {
						refused++
					}
					time.Sleep(5 * time.Millisecond)
				}
				if refused == 0 {
					t.Error("nothing was answered at all")
				}
			})
		})
	}
}
