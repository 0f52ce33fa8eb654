package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/protect"
)

// A wave without hosts is told of with the reason: most often it is a misspelt label.
func TestHostsByWave(t *testing.T) {
	node := func(name, zone, disk string) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"zone": zone, "disk": disk}}}
	}
	nodes := []*corev1.Node{node("a", "1", "ssd"), node("b", "2", "ssd"), node("c", "3", "hdd")}
	const waits = "; a new revision waits in this wave until you run picket rollout promote"
	for _, tt := range []struct{ waves, hosts, doubts string }{
		{"zone=2; zone", "b|a|", ""},
		{"canry=true; zone=1", "|a|b", "wave 1 of 3 (canry=true) has no hosts: no host has the label canry" + waits},
		{"zone=1; zone=7", "a||b", "wave 2 of 3 (zone=7) has no hosts: no host matches"},
		{"zone in (1, 2); zone=2", "a b||", "wave 2 of 2 (zone=2) has no hosts: all matching hosts belong to earlier waves"},
		{"disk=hdd", "|a b", "wave 1 of 2 (disk=hdd) has no hosts: the DaemonSet does not run on any matching host" + waits},
		{"!zone", "|a b", "wave 1 of 2 (!zone) has no hosts: no host matches" + waits},
	} {
		ds := makeDS(func(ds *appsv1.DaemonSet) {
			ds.Annotations = map[string]string{protect.Waves: tt.waves}
			ds.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"}
		})
		var hosts, doubts []string
		for _, w := range HostsByWave(ds, nodes) {
			hosts, doubts = append(hosts, strings.Join(w.Hosts, " ")), append(doubts, w.Doubt)
		}
		doubts = slices.DeleteFunc(doubts, func(d string) bool { return d == "" })
		if strings.Join(hosts, "|") != tt.hosts || strings.Join(doubts, "|") != tt.doubts {
			t.Errorf("%s:\n got %q %q\nwant %q %q", tt.waves, hosts, doubts, tt.hosts, tt.doubts)
		}
		ds.Spec.Template.Spec.NodeSelector["disk"] = "none"
		for _, w := range HostsByWave(ds, nodes) {
			if w.Doubt != "" {
				t.Errorf("the DaemonSet runs nowhere, and that is not the waves' fault: %s", w.Doubt)
			}
		}
	}
	if got := HostsByWave(makeDS(), nodes); got != nil {
		t.Errorf("there are no waves: %v", got)
	}
}

// By the hashes of their names, host-01 to host-04 are at 59, 22, 49 and 11 percent.
func TestHostsOfWavesWithoutLabels(t *testing.T) {
	var nodes []*corev1.Node
	for i := range 4 {
		node := &corev1.Node{}
		node.Name = fmt.Sprint("host-0", i+1)
		node.Labels = map[string]string{corev1.LabelHostname: node.Name}
		nodes = append(nodes, node)
	}
	for waves, want := range map[string]string{
		"1 host; 10%; 50%": "[host-03] [] [host-02 host-04] [host-01] ",
		"12%":              "[host-04] [host-01 host-02 host-03] ",
		"11%":              "[] warning [host-01 host-02 host-03 host-04] ",
	} {
		ds, got := makeDS(), ""
		ds.Annotations = map[string]string{protect.Waves: waves, "picket.io/defaults": "canaries=host-03"}
		for _, w := range HostsByWave(ds, nodes) {
			got += fmt.Sprint(w.Hosts, " ")
			if w.Doubt != "" {
				got += "warning "
			}
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", waves, got, want)
		}
	}
}
