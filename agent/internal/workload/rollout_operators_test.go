package workload

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// operators are people who change things on several hosts at a time, without regard for each other and for hosts that fail.
type operators struct {
	*agenttest.Fleet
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
		Replace(agenttest.WebWithSettings(fmt.Sprintf("busybox:%d", image), annotations))
}

// act does something on a host that is up.
func (o *operators) act() {
	up := o.Up()
	h := up[o.random.IntN(len(up))]
	switch o.random.IntN(10) {
	case 0, 1:
		h.Apply(o.webBy(1 + o.random.IntN(3)))
	case 2, 3:
		h.Apply(agenttest.Settings(fmt.Sprint(o.random.IntN(3))))
	case 4:
		for _, p := range h.Pods() {
			if p.Spec.NodeName == h.Config.Node.Name {
				_ = h.Delete(pods.Resource, "default", p.Name) // it may just have ended
			}
		}
	case 5:
		if len(up) > 2 {
			h.Kill()
		}
	case 6:
		o.Net.Cut(h.Config.Node.Name, o.Hosts[0].Config.Node.Name)
		h.Fake.SetDeaf(fmt.Sprintf("web-%d", o.random.IntN(5)))
	case 7:
		h.Fake.SetDown(true)
	case 8:
		h.Fake.SetFail([]string{"start web", "image busybox:2"}[o.random.IntN(2)], errors.New("broken"))
	case 9:
		o.repair()
	}
}

// repair makes all well again.
func (o *operators) repair() {
	o.Net.Heal()
	for _, h := range o.Hosts {
		if h.End == nil {
			h.Boot()
		}
		h.Fake.SetDown(false)
		h.Fake.SetFail("start web", nil)
		h.Fake.SetFail("image busybox:2", nil)
	}
}

// Whatever people have done to a fleet, and whatever has failed meanwhile: the next version that works comes to all hosts, and nothing
// else is left. An agent that turns without a pause would keep virtual time, and this test, from going on.
func TestAFleetRecoversFromItsOperators(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for seed := range longtest.Size[uint64](1, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			agenttest.WithFleet(t, 4, func(t *testing.T, f *agenttest.Fleet) {
				o := &operators{f, rand.New(rand.NewPCG(seed, 0))}
				runWebWithSettings(f, 4, "")
				for range 60 {
					o.act()
					time.Sleep(time.Duration(o.random.IntN(5000)) * time.Millisecond)
				}
				o.repair()
				f.Within(time.Minute, "all hosts are heard", f.AllReady)
				f.Hosts[2].Apply(agenttest.WebWithSettings("busybox:9", ""))
				f.Within(5*time.Minute, "it runs everywhere, and nothing else", func() bool {
					return f.Everywhere(func(h *agenttest.FleetHost) bool {
						return h.Runs("busybox:9") && h.WebReady(4, 4) && len(h.Fake.List()) == 1
					})
				})
				f.Hosts[1].Apply(agenttest.WebWithSettings("busybox:10", ""))
				f.RollsOut(time.Minute, "busybox:10", 1)
			})
		})
	}
}
