package statuscmd

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
)

func TestStatusOfKeys(t *testing.T) {
	for _, tt := range []struct {
		name string
		keys []string // by host; "" is an older release, or no encryption
		want []string // the hosts with others
	}{
		{"all alike", []string{"a,b", "a,b", "a,b"}, nil},
		{"not encrypted", []string{"", ""}, nil},
		{"an outdated file", []string{"a", "a,b", "a,b"}, []string{"host-a"}},
		{"the same keys, and another one encrypts", []string{"a,b", "a,b", "b,a"}, []string{"host-c"}},
		{"an older release tells nothing", []string{"", "", "a", "b", "b"}, []string{"host-c"}},
	} {
		var nodes, authorities []corev1.Node

		for i, keys := range tt.keys {
			n := clitest.NodeOf("host-"+string(rune('a'+i)), corev1.ConditionTrue, "PicketReady", "")
			n.Annotations = map[string]string{pki.AnnotationGossipKeys: keys}
			nodes = append(nodes, n)
			n.Annotations = map[string]string{pki.AnnotationAuthorities: keys}
			authorities = append(authorities, n)
		}
		for reason, nodes := range map[string][]corev1.Node{"OtherGossipKeys": nodes, "OtherAuthorities": authorities} {
			s := report.Build(report.Input{Nodes: nodes})
			var got []string
			for _, p := range s.Problems {
				if got = append(got, p.Hosts...); p.Reason != reason {
					t.Errorf("%s: %s is not %s", tt.name, p.Reason, reason)
				}
			}
			if !slices.Equal(got, tt.want) || s.OK != (tt.want == nil) {
				t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
			}
		}
	}
}
