package podapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestRefusalsThatPersistAreReported(t *testing.T) {
	for _, c := range []struct {
		name          string
		result        api.PodResult
		at            []int // seconds
		granted, gone int   // from this second on; 0: never
		want          string
	}{
		{name: "a probe at the start, with retries", result: api.PodRefused, at: []int{0, 0, 1, 3, 7, 15}},
		{name: "a probe every 20 minutes", result: api.PodRefused, at: []int{0, 1200, 2400, 3600}},
		{name: "served", result: api.PodServed, at: []int{0, 10, 20, 30, 40}},
		{name: "an informer that gives up", result: api.PodRefused, at: []int{0, 10, 20, 30, 40}, want: "[30 100]"},
		{name: "a crash loop", result: api.PodRefused, at: []int{0, 1, 11, 31, 71, 151, 311, 611, 911}, want: "[40 1550]"},
		{name: "the rule is added", result: api.PodRefused, at: []int{0, 10, 30, 70}, granted: 80, want: "[30 80]"},
		{name: "the pod is replaced", result: api.PodRefused, at: []int{0, 10, 30, 70}, gone: 80, want: "[30 80]"},
		{name: "a flood", result: api.PodThrottled, at: []int{0, 10, 20, 30}, want: "[30 90]"},
		{name: "occasional bursts", result: api.PodThrottled, at: []int{0, 120, 240, 360}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				var s Refusals
				var changes []int
				now, shown := 0, false
				for ; now < 5000; now++ {
					if slices.Contains(c.at, now) {
						s.Observe(api.PodRequest{Pod: testPod(), Result: c.result, Action: "list pods", Granted: func() bool { return c.granted > 0 && now >= c.granted }})
					}
					own := []*corev1.Pod{testPod()}
					if c.gone > 0 && now >= c.gone {
						own = nil
					}
					if now%10 == 0 && shown != (finding.Message(s.Findings(func() []*corev1.Pod { return own })...) != "") {
						shown, changes = !shown, append(changes, now)
					}
					time.Sleep(time.Second)
				}
				if got := fmt.Sprint(changes); got != c.want && got+c.want != "[]" || len(s.byPod) > 0 {
					t.Errorf("the message appeared and disappeared at %s, want %s; %d pods are kept", got, c.want, len(s.byPod))
				}
			})
		})
	}
}

func TestRefusalsAreBounded(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var s Refusals
		var own []*corev1.Pod
		for i := range 20 {
			p := testPod()
			p.Name, p.UID = fmt.Sprint("pod-", i), types.UID(fmt.Sprint(i))
			own = append(own, p)
		}
		var messages []string
		for round := range 60 {
			for _, p := range own {
				for i := range 100 {
					s.Observe(api.PodRequest{Pod: p, Result: api.PodRefused, Action: fmt.Sprint("get ", i), Fix: fmt.Sprint("fix ", round)})
				}
			}
			messages = append(messages, finding.Message(s.Findings(func() []*corev1.Pod { return own })...))
			time.Sleep(10 * time.Second)
		}
		last := messages[len(messages)-1]
		if !strings.HasPrefix(last, "Pod logs/pod-0: its API requests keep failing: get 0: fix") || strings.Count(last, "get ") != maxLines*maxLineActions {
			t.Errorf("the message is %s", last)
		}
		if changes := len(slices.Compact(messages)) - 1; changes > 10 || len(s.byPod["0"]) != maxActions {
			t.Errorf("%d changes in ten minutes, %d actions of one pod", changes, len(s.byPod["0"]))
		}
	})
}
