package daemonset

import (
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// In a fleet of 5,000 hosts all pods of a DaemonSet have names of their own, whatever number each host has come to.
func TestPodNamesOfALargeFleet(t *testing.T) {
	for _, c := range []struct {
		name      string
		host      func(int) string
		strangers bool // the hosts do not know each other yet
	}{
		{"numbered", func(i int) string { return fmt.Sprintf("host-%04d", i) }, true},
		{"not padded", func(i int) string { return fmt.Sprintf("web%d.example.com", i) }, true},
		{"racks", func(i int) string { return fmt.Sprintf("r%02d-h%03d.dc7.example.com", i/100, i%100) }, true},
		{"addresses", func(i int) string { return fmt.Sprintf("ip-10-1-%d-%d", i/250, i%250) }, true},
		{"random", func(i int) string { return fmt.Sprintf("i-%016x", rand.New(rand.NewPCG(7, uint64(i))).Uint64()) }, false},
	} {
		random, names, taken := rand.New(rand.NewPCG(1, 2)), make([]string, 5000), map[string]string{}
		for i := range names {
			names[i] = c.host(i)
		}
		ds := makeDS()
		revision := NextHistory(nil, ds, nil)[0]
		for _, name := range names {
			share := NewNameShare(name, nil)
			if !c.strangers {
				share = NewNameShare(name, names)
			}
			n := 1000 + random.Uint64N(3) // close to each other, to try hard
			for !share.Has(n) {
				n++
			}
			pod, err := NewPod(ds, revision, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, n)
			if err != nil {
				t.Fatal(err)
			}
			if other := taken[pod.Name]; other != "" {
				t.Errorf("%s: %s and %s both have a pod %s", c.name, other, name, pod.Name)
			}
			if shown := PodName(ds.Name, pod.UID); shown != pod.Name {
				t.Fatalf("%s: others show pod %s as %s", c.name, pod.Name, shown)
			}
			taken[pod.Name] = name
		}
	}
}
