package others

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// annotate gives the first DaemonSet a revision with the annotation "scrape", which the given hosts run.
func (f *fleet) annotate(hosts ...string) {
	ds := f.daemonSets[0].DeepCopy()
	ds.Spec.Template.Annotations = map[string]string{"scrape": "true"}
	history := daemonset.NextHistory(daemonset.NextHistory(nil, f.daemonSets[0], nil), ds, nil)
	f.SetDaemonSet(ds, history)
	for _, host := range hosts {
		f.report(host, ds, func(s *daemonset.Status) { s.Revision = daemonset.RevisionHash(history[len(history)-1]) })
	}
}

func TestAnnotated(t *testing.T) {
	cache := api.NewCache(apitest.Versions(1))
	f := newFleet(t, cache, 3, 2)
	f.annotate("host-0001")
	f.SetHost(&Host{Name: "host-0002", Reported: []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{
		UID: f.uid("host-0002", "agent-01"), Labels: map[string]string{"app": "agent-01"}, Annotations: map[string]string{"scrape": "by hand"},
	}}}})
	got := map[string]string{}
	for _, s := range f.Annotated("scrape", nil) {
		got[s.Host+" "+s.DaemonSet] = s.Annotations["scrape"]
	}
	if len(got) != 2 || got["host-0001 agent-00"] != "true" || got["host-0002 agent-01"] != "by hand" {
		t.Errorf("got %v", got)
	}
	if n := cache.Len(pods.Resource); n != 0 {
		t.Errorf("%d pods were added to the cache", n)
	}
}

// BenchmarkAnnotated finds the pods of one of 20 DaemonSets on 5,000 hosts.
func BenchmarkAnnotated(b *testing.B) {
	f := newFleet(b, api.NewCache(apitest.Versions(1)), 5000, 20)
	f.annotate(f.hosts...)
	for b.Loop() {
		if n := len(f.Annotated("scrape", nil)); n != len(f.hosts) {
			b.Fatalf("%d pods", n)
		}
	}
}
