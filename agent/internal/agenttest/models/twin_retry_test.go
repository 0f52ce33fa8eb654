package models

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// The old pods stay connected when their password is revoked. Only the restored pod has to log in again, so picket does not return by itself.
func TestAChangeIsAcceptedAgainWhileItsRestoredPodFails(t *testing.T) {
	for _, tc := range []struct {
		writer axisValue
		image  int
		undo   bool
	}{{viaClientSide, 0, false}, {viaServerSide, 0, false}, {viaFile, 0, false}, {viaClientSide, 1, false}, {viaFile, 1, true}} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			story := twinStory{size: 3, writer: tc.writer, symptom: doesExit, connected: true, events: []twinEvent{
				{kind: userWrites, version: twinVersion{image: tc.image, password: 1}}, {kind: backendRotates, at: 45 * time.Second},
			}}
			agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) {
				m := runStory(f, story, true)
				m.exit(m.machines[1], 1)
				m.passUntil(time.Minute, nil)
				r := m.machines[0].Why().Rollout
				if !strings.Contains(r.Message, "both versions fail: 1 of 3") || !strings.HasPrefix(r.Command, "picket rollout undo ds/web --to-revision=2 ") {
					failf(m.ModelFleet, "why does not report the restored pod")
				}
				if tc.undo {
					m.Undo("web-" + m.machines[0].Why().Failure.RevisionHash)
				} else {
					m.write(m.file)
				}
				if !m.passUntil(firstSoak+time.Minute, m.isComplete) {
					failf(m.ModelFleet, "the change does not go through")
				}
			})
		})
	}
}
