package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/sys/chans"
)

// notesInterval is the time between requests for the inputs of notes, which cannot be watched.
const notesInterval = 30 * time.Second

// maxRangeNotes limits the notes about pod ranges, of which every host may have its own.
const maxRangeNotes = 5

// note is something that `picket status` prints although it is not a problem.
type note struct {
	Message string `json:"message"`
	Command string `json:"command,omitempty"`
	Times   times  `json:"times,omitempty"`
}

// notesOf returns the notes of a report, except those about rollouts, which the rows of the DaemonSets show.
func notesOf(status *report.Status) []note {
	notes := []note{}
	if rebooting := status.RebootNote(); rebooting != "" {
		var deadlines times
		for _, r := range status.Rebooting {
			deadlines.addDeadline(r.Deadline.Time)
		}
		notes = append(notes, note{Message: rebooting, Times: deadlines})
	}
	for _, s := range status.Stopped {
		var since times
		since.addPast(s.Since.Time)
		notes = append(notes, note{Message: s.String(), Command: s.Command, Times: since})
	}
	for _, d := range status.DaemonSets {
		if d.Message != "" && !report.IsNote(d.Rollout) {
			notes = append(notes, note{Message: d.Namespace + "/" + d.Name + ": " + d.Message, Command: d.Command})
		}
	}
	for _, j := range status.Jobs {
		if j.Command != "" {
			notes = append(notes, note{Message: "Job " + j.Namespace + "/" + j.Name + ": " + j.Message, Command: j.Command})
		}
	}
	for _, c := range status.LabelsChanged {
		notes = append(notes, note{Message: c.DaemonSet + ": " + c.Message, Command: c.Command})
	}
	for _, m := range status.Misscheduled {
		notes = append(notes, note{Message: m.DaemonSet + ": " + m.Message, Command: m.Command})
	}
	for _, o := range status.RangeOverlaps[:min(len(status.RangeOverlaps), maxRangeNotes)] {
		notes = append(notes, note{Message: o.String()})
	}
	if status.Doors != nil && status.Doors.Advice != "" && !status.HasNotJoined() {
		notes = append(notes, note{Message: "Doors: " + status.Doors.Advice, Command: status.Doors.Command})
	}
	for _, i := range status.Images {
		notes = append(notes, note{Message: fmt.Sprintf("%s needs the image %s on more hosts: %s", i.DaemonSet, i.Image, i.Message), Command: i.Command})
	}
	if status.Prune != nil {
		var names []string
		for _, o := range status.Prune.Objects {
			names = append(names, o.String())
		}
		for _, k := range status.Prune.Kept {
			names = append(names, k.String())
		}
		notes = append(notes, note{Message: "Removed from the manifests directory, but still in the fleet: " + daemonset.Named(names), Command: "picket prune --dry-run"})
	}
	return notes
}

// pollNotes fetches the prunable objects and the images at risk. As in `picket status`, a failed request yields no note: plain hosts
// reject the requests.
func (w *watcher) pollNotes(ctx context.Context) {
	for ; ctx.Err() == nil; chans.Sleep(ctx, notesInterval) {
		prunable := &prune.Result{}
		if w.api.get(ctx, route.Prune, nil, prunable) != nil {
			prunable = nil
		}
		w.do(ctx, func() { w.prunable = prunable })
		var images []whyinfo.FleetImage
		if w.mayHaveImagesAtRisk(ctx) && w.api.get(ctx, route.Images, url.Values{"atRisk": {"true"}}, &images) != nil {
			images = nil
		}
		w.do(ctx, func() { w.imagesAtRisk = images })
	}
}

// mayHaveImagesAtRisk reports whether the request for such images is worthwhile. The agent may query a registry and other hosts for it.
func (w *watcher) mayHaveImagesAtRisk(ctx context.Context) bool {
	result := make(chan bool, 1)
	w.do(ctx, func() {
		found := w.sets == nil // not listed yet
		for _, f := range w.sets {
			found = found || daemonset.HasOneOfSeveral(f.ds.Status)
		}
		result <- found
	})
	return ctx.Err() == nil && <-result
}
