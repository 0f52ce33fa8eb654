package agent

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// operators are people who change things on several hosts at a time, without regard for each other and for hosts that fail.
type operators struct {
	*testFleet
	random *rand.Rand
}

// webBy is web with a strategy and annotations at random, and pods that may take a while to end.
func (o *operators) webBy(image int) string {
	strategies := []string{"rollingUpdate: {maxUnavailable: 1}", "rollingUpdate: {maxUnavailable: 50%}", "rollingUpdate: {maxUnavailable: 0, maxSurge: 1}", "type: OnDelete"}
	annotations := fmt.Sprintf(`, picket.io/progress-deadline: "20", picket.io/paused: "%t"`, o.random.IntN(4) == 0)
	if o.random.IntN(2) == 0 {
		annotations += ", picket.io/on-failure: Rollback"
	}
	return strings.NewReplacer(strategies[0], strategies[o.random.IntN(4)], "hostNetwork: true", "terminationGracePeriodSeconds: 3").
		Replace(webWithSettings(fmt.Sprintf("busybox:%d", image), annotations))
}

// act does something on a host that is up.
func (o *operators) act() {
	up := o.up()
	h := up[o.random.IntN(len(up))]
	switch o.random.IntN(10) {
	case 0, 1:
		h.apply(o.webBy(1 + o.random.IntN(3)))
	case 2, 3:
		h.apply(settings(fmt.Sprint(o.random.IntN(3))))
	case 4:
		for _, p := range h.pods() {
			if p.Spec.NodeName == h.cfg.Node.Name {
				_ = h.delete(pods.Resource, "default", p.Name) // it may just have ended
			}
		}
	case 5:
		if len(up) > 2 {
			h.kill()
		}
	case 6:
		o.net.Cut(h.cfg.Node.Name, o.hosts[0].cfg.Node.Name)
		h.fake.SetDeaf(fmt.Sprintf("web-%d", o.random.IntN(5)))
	case 7:
		h.fake.SetDown(true)
	case 8:
		h.fake.SetFail([]string{"start web", "image busybox:2"}[o.random.IntN(2)], errors.New("broken"))
	case 9:
		o.repair()
	}
}

// repair makes all well again.
func (o *operators) repair() {
	o.net.Heal()
	for _, h := range o.hosts {
		if h.end == nil {
			h.boot()
		}
		h.fake.SetDown(false)
		h.fake.SetFail("start web", nil)
		h.fake.SetFail("image busybox:2", nil)
	}
}

// Whatever people have done to a fleet, and whatever has failed meanwhile: the next version that works comes to all hosts, and nothing
// else is left. An agent that turns without a pause would keep virtual time, and this test, from going on.
func TestAFleetRecoversFromItsOperators(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for seed := range longtest.Size[uint64](1, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withFleet(t, 4, func(t *testing.T, f *testFleet) {
				o := &operators{f, rand.New(rand.NewPCG(seed, 0))}
				f.runWebWithSettings(4, "")
				for range 60 {
					o.act()
					time.Sleep(time.Duration(o.random.IntN(5000)) * time.Millisecond)
				}
				o.repair()
				f.within(time.Minute, "all hosts are heard", f.allReady)
				f.hosts[2].apply(webWithSettings("busybox:9", ""))
				f.within(5*time.Minute, "it runs everywhere, and nothing else", func() bool {
					return f.everywhere(func(h *fleetHost) bool { return h.runs("busybox:9") && h.webReady(4, 4) && len(h.fake.List()) == 1 })
				})
				f.hosts[1].apply(webWithSettings("busybox:10", ""))
				f.rollsOut(time.Minute, "busybox:10", 1)
			})
		})
	}
}
