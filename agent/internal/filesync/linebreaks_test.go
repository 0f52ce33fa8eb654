package filesync_test

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
)

// kubectl prints events and change causes as rows of a table.
func TestALineBreakInANameOrACauseBeginsNoRow(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		const metadata = `name: a, annotations: {kubernetes.io/change-cause: "c\nd"}`
		f.put("a\nb.yaml", strings.Replace(agenttest.WebOf("busybox:1", ""), "name: web", metadata, 1))
		time.Sleep(10 * time.Second)

		door := f.doors[0]
		if events := strings.Join(door.EventsOf("ManifestApplied"), ""); !strings.Contains(events, "a b.yaml") {
			t.Errorf("the events are %q", events)
		}
		revisions := door.Loop.Cache.List(objects.ResourceRevisions, "default", nil, nil)
		if cause := revisions[0].GetAnnotations()["kubernetes.io/change-cause"]; cause != "c d" {
			t.Errorf("the change cause is %q", cause)
		}
	})
}
