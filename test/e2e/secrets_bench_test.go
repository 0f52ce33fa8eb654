//go:build realhost

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// startWithSecret returns how long it takes from the POST of a new Secret on one host, followed by a DaemonSet that names it, until all
// containers have run their first instruction.
func (f *realFleet) startWithSecret(dir, name string) time.Duration {
	f.T.Helper()
	ctx, client := context.Background(), f.clientset(f.Hosts[0])
	ds := decodeDaemonSet(f.T, strings.Replace(probeSet(name, dir), "      - name: probe\n", "      - name: probe\n        envFrom: [{secretRef: {name: "+name+"}}]\n", 1))
	began := time.Now()
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: map[string]string{"PASSWORD": "sesame"}}
	_, err := client.CoreV1().Secrets("default").Create(ctx, secret, metav1.CreateOptions{})
	f.Must(err)
	_, err = client.AppsV1().DaemonSets("default").Create(ctx, ds, metav1.CreateOptions{})
	f.Must(err)
	var last time.Time
	for _, h := range f.Hosts {
		started, err := runtimetest.AwaitProbe(ctx, filepath.Join(dir, name+"-"+h.Name), 1)
		f.Must(err)
		if started.After(last) {
			last = started
		}
	}
	f.Must(client.AppsV1().DaemonSets("default").Delete(ctx, name, metav1.DeleteOptions{}))
	f.Until("nothing runs", func() bool { return len(f.pods(f.Hosts[0])) == 0 })
	return last.Sub(began)
}

// BenchmarkSecretStart compares two fleets of three hosts: one in which all hosts have all Secrets, and one with a single door, in which
// the others ask for those that they need. They take turns. Medians.
func BenchmarkSecretStart(b *testing.B) {
	all, allDir := newProbeFleetWith(b, 3, 0, lab.Options{Unraised: true})
	needed, neededDir := newProbeFleetWith(b, 3, 0, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	all.startWithSecret(allDir, "first") // brings the image
	needed.startWithSecret(neededDir, "first")
	var before, after []time.Duration
	n := 0
	for b.Loop() {
		name := fmt.Sprintf("probe-%d", n)
		before = append(before, all.startWithSecret(allDir, name))
		after = append(after, needed.startWithSecret(neededDir, name))
		n++
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(runtimetest.Median(before).Microseconds())/1000, "all-ms")
	b.ReportMetric(float64(runtimetest.Median(after).Microseconds())/1000, "needed-ms")
	b.ReportMetric(float64(runtimetest.Median(after))/float64(runtimetest.Median(before)), "ratio")
}
