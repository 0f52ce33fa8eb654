package tags

import (
	"testing"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestWhyHasFindingsForAWrongImageName(t *testing.T) {
	statuses := []daemonset.Status{
		{Node: "a", Code: daemonset.CodeAside, Detail: "ErrImagePull"},
		{Node: "b", Code: daemonset.CodeAside, Detail: "DeadlineExceeded"},
		{Node: "c", Code: daemonset.CodeSurgeFails, Detail: "ImagePullBackOff"},
	}
	for failure, want := range map[string]string{"box:1: not found": `{"notFound":["box:1"],"pullFails":["a","c"]}`, "401": ""} {
		images := objects.Images{}.WithFailure("r", "box:1", objects.DigestUnknown, objects.LookupFailure{Message: failure})
		var why whyinfo.Why
		ImagesOfRevision(images, "r").Explain(&why, statuses)
		if got := why.Annotations[finding.Annotation]; got != want {
			t.Errorf("%s: got %s, want %s", failure, got, want)
		}
	}
}
