package overwritten

import (
	"fmt"
	"strings"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// maxPatch is the longest patch, in bytes, that a report shows as a command.
const maxPatch = 2000

// FieldLoss is the loss of a field that two users changed concurrently. writer is the version that set the lost value.
func FieldLoss(winner, lost, writer cluster.Object, clash api.Clash) Loss {
	ref, _ := objects.RefOf(lost.Key)
	back := "write it again"
	if patch := strings.ReplaceAll(string(clash.Back), "'", `'\''`); ref.Kind != manifest.KindSecret && patch != "" && len(patch) <= maxPatch {
		back = fmt.Sprintf("%s -p '%s'", picketCommand("patch", ref), patch)
	}
	return Loss{Lost: lost, Winner: winner, Field: clash.Field, Text: fmt.Sprintf(
		"%s: %s was %s, but the concurrent version %s has a different value, which was kept. To restore the lost value: %s",
		ref, clash.Field, writtenBy(writer), writtenBy(winner), back)}
}

// WholeVersion is the loss of a version that cannot be merged. writer is that version, or an ancestor that the winner does not know either.
func WholeVersion(winner, lost, writer cluster.Object) Loss {
	ref, _ := objects.RefOf(lost.Key)
	if ref.Kind == manifest.KindJob {
		return Loss{Lost: lost, Winner: winner, Text: fmt.Sprintf(
			"%s was %s and concurrently %s. The second version was kept, because versions of a Job are never merged. Some hosts may have run "+
				"the first version: check them before you create the Job again",
			ref, writtenBy(writer), writtenBy(winner))}
	}
	if winner.Origin == "" { // rebuilt from a deletion list
		return Loss{Lost: lost, Winner: winner, Text: fmt.Sprintf(
			"%s was %s, and was deleted on another host, possibly without knowledge of that version. If you need the object, apply it again",
			ref, writtenBy(writer))}
	}
	fix := "To restore it, apply it again"
	if lost.Deleted {
		fix = "To delete the object again: " + picketCommand("delete", ref)
	}
	return Loss{Lost: lost, Winner: winner, Text: fmt.Sprintf(
		"%s was %s and concurrently %s. The second version was kept; the first version is lost, with the changes that led to it. %s",
		ref, writtenBy(writer), writtenBy(winner), fix)}
}

// PossibleLoss is the loss of a version that may also be an ancestor of the winner.
func PossibleLoss(winner, lost cluster.Object) Loss {
	ref, _ := objects.RefOf(lost.Key)
	return Loss{Lost: lost, Winner: winner, Text: fmt.Sprintf(
		"%s was %s, but the version %s was kept. There were too many changes in between to determine whether the first version is lost. If its "+
			"changes are missing, apply it again",
		ref, writtenBy(lost), writtenBy(winner))}
}

// LossToFile is the loss of a version to a manifest file that may be older than the object's history.
func LossToFile(winner, lost cluster.Object) Loss {
	ref, _ := objects.RefOf(lost.Key)
	fix := "apply the first version again"
	if lost.Deleted {
		fix = "run: " + picketCommand("delete", ref)
	}
	return Loss{Lost: lost, Winner: winner, Text: fmt.Sprintf(
		"%s was %s and then %s. The object has changed too often to determine whether that file is outdated. If it is, remove the file and %s",
		ref, writtenBy(lost), writtenBy(winner), fix)}
}

func picketCommand(verb string, ref manifest.Ref) string {
	text := fmt.Sprintf("picket %s %s %s", verb, strings.ToLower(ref.Kind), ref.Name)
	if ref.Namespace != "" {
		text += " -n " + ref.Namespace
	}
	return text
}

func writtenBy(o cluster.Object) string {
	what := "written"
	switch {
	case o.Origin == "" && o.Deleted:
		return "deleted on another host"
	case o.Origin == "":
		return fmt.Sprintf("written in generation %d (no longer readable on this host)", o.Version.Generation)
	case o.Deleted:
		what = "deleted"
	}
	return fmt.Sprintf("%s by %s on %s at %s", what, o.Author, o.Origin, o.Time.UTC().Format(time.RFC3339))
}
