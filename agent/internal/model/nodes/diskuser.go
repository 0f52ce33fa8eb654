package nodes

import (
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// DiskUser is the pod that uses the most of a full disk. A host whose disk has no free byte cannot publish that in its Report.
type DiskUser struct {
	Namespace, Pod string
	InVolume       bool // the files outlast the pod
}

// A DiskUser is encoded as one of these tags, the length of the text, and the text NAMESPACE/POD.
const (
	tagOwnFiles = 1
	tagVolume   = 2
	// maxDiskUser leaves room for "no space left on device". A longer name is not sent.
	maxDiskUser = 62
)

// DiskUserOf returns the user in the first finding; zero if there is none.
func DiskUserOf(findings []finding.Finding) DiskUser {
	if len(findings) == 0 {
		return DiskUser{}
	}
	f := findings[0]
	return DiskUser{Namespace: f.Namespace, Pod: f.Pod, InVolume: f.Cause == finding.VolumeFillsDisk}
}

func (u DiskUser) encode() []byte {
	text := u.Namespace + "/" + u.Pod
	if u.Pod == "" || len(text) > maxDiskUser {
		return nil
	}
	tag := byte(tagOwnFiles)
	if u.InVolume {
		tag = tagVolume
	}
	return append([]byte{tag, byte(len(text))}, text...)
}

// decodeDiskUser returns zero if the bytes begin with no DiskUser.
func decodeDiskUser(b []byte) DiskUser {
	if len(b) < 2 || (b[0] != tagOwnFiles && b[0] != tagVolume) || len(b) < 2+int(b[1]) {
		return DiskUser{}
	}
	namespace, pod, _ := strings.Cut(strings.ToValidUTF8(string(b[2:2+int(b[1])]), ""), "/")
	return DiskUser{Namespace: namespace, Pod: pod, InVolume: b[0] == tagVolume}
}

// problems returns the problems of the host's Report, and the DiskUser of its status if the Report lacks it.
func (n *Node) problems() map[corev1.NodeConditionType]Problem {
	s, _ := n.Health.(Status)
	u := s.DiskUser
	if _, isReported := n.Report.Problems[condition.PodsFillDisk.Type]; isReported || u.Pod == "" {
		return n.Report.Problems
	}

	f := finding.Finding{Cause: finding.OwnFilesFillDisk, Namespace: u.Namespace, Pod: u.Pod}
	place := "for its own files, logs and emptyDir volumes"
	if u.InVolume {
		f.Cause, place = finding.VolumeFillsDisk, "in a volume"
	}
	f.Message = "pod " + u.Namespace + "/" + u.Pod + " uses more of the full disk than any other pod, " + place

	all := map[corev1.NodeConditionType]Problem{
		condition.PodsFillDisk.Type: {Reason: reasons.PodsFillDisk, Message: f.Message, Since: metav1.NewTime(s.StorageSince), Findings: []finding.Finding{f}},
	}
	maps.Copy(all, n.Report.Problems)
	return all
}
