//go:build realhost

package dashboard_test

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
)

const zoneB = "topology.kubernetes.io/zone=b"

func TestWavesWithoutHostsAreNotShown(t *testing.T) {
	s := simulate(t, 3, 3, []string{"web"})
	s.update(t, "web", zoneA+"; rack=none; "+zoneB, 1)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.hasText(".waves .unseen", "wave 1: Open|wave 2: Waiting|wave 3: Waiting")

	b.look("#/daemonset/default/web")
	b.hasText(`tbody [data-column="Wave"]`, "1: "+zoneA+"|2: "+zoneB+"|3: all other hosts")

	s.change("web", s.updated("web"), 0)
	s.stage("web", 5)
	b.press("Promote")
	b.reads("This ends wave 2 of 3 (" + zoneB + ")")
}

func TestAStuckWaveWithoutHostsIsShown(t *testing.T) {
	s := simulate(t, 3, 3, []string{"web"})
	s.update(t, "web", "rack=none", 1)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.hasText(".waves .unseen", "wave 1: Stuck|wave 2: Waiting")
}

// The soak time of the only host can still be ended.
func TestOneHostHasNoWaves(t *testing.T) {
	s := simulate(t, 1, 1, []string{"web"})
	s.update(t, "web", zoneA+"; "+zoneB, 1)
	s.sets["web"].object.Annotations["picket.io/protect"] = "true"
	s.change("web", s.soaking("web", time.Now().Add(time.Hour)), 0)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.reads("Soak time ends in")
	b.holds("the overview has no waves", `!document.querySelector(".waves")`)

	b.look("#/daemonset/default/web")
	b.press("Promote")
	b.reads("This ends the only wave (" + zoneA + ")")
	b.holds("the page has no waves", `!document.querySelector('[data-column="Wave"]')`)
}

func TestAnUpdateThatWaitsIsInTheHeadline(t *testing.T) {
	s := simulate(t, 4, 4, []string{"web"})
	s.update(t, "web", zoneA, 1)
	s.sets["web"].course.Waves[0].Hold = true
	s.change("web", s.updated("web"), 0)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.hasText(".verdict.busy h1", "1 rollout awaits promotion")
	b.picture("awaits-promotion", 1280, 500)

	s.sets["web"].object.Annotations[daemonset.AnnotationPaused] = "true"
	s.change("web", s.updated("web"), 0)
	b.hasText(".verdict.busy h1", "1 rollout is paused")
}
