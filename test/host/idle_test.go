//go:build realhost

package host

import (
	"context"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// BenchmarkIdle prints what an agent with ten pods costs while nothing happens for a minute, what one picket-logger holds, and how much
// memory the agent has a minute after each pod was replaced ten times.
func BenchmarkIdle(b *testing.B) {
	h := newRealHost(b)
	agent := h.launch()
	client := h.clientset()
	const pods = 10
	for i := range pods {
		ds := busyDaemon(fmt.Sprintf("idle-%d", i), "busybox:1", "")
		ds.Spec.Template.Spec.Containers[0].Command = []string{"sleep", "1000000"}
		if _, err := client.AppsV1().DaemonSets("default").Create(context.Background(), ds, metav1.CreateOptions{}); err != nil {
			b.Fatal(err)
		}
	}
	h.settled(client)
	pid := agent.cmd.Process.Pid
	before := runtimetest.CPUTime(b, pid)
	time.Sleep(time.Minute) // the idle minute itself
	used := runtimetest.CPUTime(b, pid) - before
	for b.Loop() { // a minute is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(runtimetest.StatusKB(b, pid, "VmRSS")/1024, "RSS-MB")
	b.ReportMetric(runtimetest.StatusKB(b, pid, "RssAnon")/1024, "anon-MB")
	b.ReportMetric(100*used.Seconds()/60, "cpu-%")
	var loggers, most float64
	for _, id := range runtimetest.ProcessesOf(b, "picket-logger", h.dir) {
		loggers++
		most = max(most, runtimetest.PrivateKB(b, id)/1024)
	}
	b.ReportMetric(loggers, "loggers")
	b.ReportMetric(most, "logger-private-MB")
	for round := range 10 {
		for i := range pods {
			h.retemplate(fmt.Sprintf("idle-%d", i), round)
		}
		h.settled(client)
	}
	time.Sleep(time.Minute)
	b.ReportMetric(runtimetest.StatusKB(b, pid, "VmRSS")/1024, "worked-RSS-MB")
	b.ReportMetric(runtimetest.StatusKB(b, pid, "RssAnon")/1024, "worked-anon-MB")
}
