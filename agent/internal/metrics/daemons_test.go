package metrics

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/cluster"
)

func TestEndpointOf(t *testing.T) {
	type ports = []corev1.ContainerPort
	web, metrics := corev1.ContainerPort{Name: "web", ContainerPort: 80}, corev1.ContainerPort{Name: "http-metrics", ContainerPort: 9100, HostPort: 19100}
	for _, c := range []struct {
		annotations string
		hostNetwork bool
		ports       ports
		want        string
	}{
		{"port=9100", true, nil, "10.0.0.1 9100 map[]"},
		{"", true, ports{web}, "10.0.0.1 80 "},
		{"port=9100", false, ports{web, metrics}, "10.0.0.1 19100 "},
		{"port=http-metrics", false, ports{web, metrics}, "10.0.0.1 19100 "},
		{"", false, ports{web, metrics}, "10.0.0.1 19100 "},
		{"scheme=HTTPS path=stats?format=text", false, ports{metrics}, "map[__metrics_path__:/stats __param_format:text __scheme__:https]"},
		{"", false, ports{{ContainerPort: 1, HostPort: 2, HostIP: "10.9.9.9"}}, "10.9.9.9 2 "},
		{"", false, ports{{ContainerPort: 1, HostPort: 2, HostIP: "127.0.0.1"}}, "remove hostIP"},
		{"port=80", false, ports{web, metrics}, "give it a hostPort"},
		{"port=53", false, ports{{ContainerPort: 53, HostPort: 53, Protocol: corev1.ProtocolUDP}}, "give it a hostPort"},
		{"", true, ports{web, {ContainerPort: 81}}, "set prometheus.io/port"},
		{"port=70000", true, ports{web}, `prometheus.io/port is "70000"`},
		{"scrape=yes", true, ports{web}, `prometheus.io/scrape is "yes"`},
		{"scheme=ftp", true, ports{web}, "set it to http or https"},
		{"path=/m?match[]=x", true, ports{web}, "set it in params"},
	} {
		annotations := map[string]string{annotationScrape: "true"}
		for pair := range strings.FieldsSeq(c.annotations) {
			name, value, _ := strings.Cut(pair, "=")
			annotations["prometheus.io/"+name] = value
		}
		spec := &corev1.PodSpec{HostNetwork: c.hostNetwork, Containers: []corev1.Container{{Ports: c.ports}}}
		for place, pod := range map[string]others.Summary{
			"annotations":    {Annotations: annotations, Spec: spec},
			"labels":         {Labels: annotations, Spec: spec},
			"before a label": {Annotations: annotations, Labels: map[string]string{annotationScrape: "false"}, Spec: spec},
		} {
			e, err := endpointOf(pod, "10.0.0.1")
			got := fmt.Sprintln(e.ip, e.port, e.labels)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("%s: %+v: got %s", place, c, got)
			}
		}
	}
}

// discardedResponse keeps a benchmark from measuring the growth of a buffer.
type discardedResponse struct{ http.ResponseWriter }

func (discardedResponse) Write(p []byte) (int, error) { return io.Discard.Write(p) }

// BenchmarkDaemonTargets measures the response with one daemon on 5,000 hosts. BenchmarkAnnotated in package others measures its input.
func BenchmarkDaemonTargets(b *testing.B) {
	var members cluster.Snapshot
	var pods []others.Summary
	byName := map[string]*corev1.Node{}
	for i := range 5000 {
		name := fmt.Sprintf("host-%04d", i)
		member := cluster.Member{Alive: true, Listed: true}
		member.Node = name
		members.Members = append(members.Members, member)
		byName[name] = &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name, corev1.LabelOSStable: "linux", corev1.LabelTopologyZone: "a"}},
			Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}},
		}
		pods = append(pods, others.Summary{Host: name, Annotations: map[string]string{annotationScrape: "true", annotationPort: "9100"}, Spec: &corev1.PodSpec{HostNetwork: true}})
	}
	mux := newHealthMux(Content{
		Members: func() cluster.Snapshot { return members }, Node: func(name string) *corev1.Node { return byName[name] },
		Pods:        func(context.Context, string) ([]others.Summary, error) { return pods, nil },
		HasLoggedIn: func(*http.Request) bool { return false }, Withheld: &Withheld{},
	})
	if w := ask(mux, http.MethodGet, "/sd/daemons", "192.0.2.1:1234"); strings.Count(w.Body.String(), "targets") != len(pods) {
		b.Fatalf("%.200s", w.Body)
	}
	for b.Loop() {
		mux.ServeHTTP(discardedResponse{httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, "/sd/daemons", nil))
	}
}
