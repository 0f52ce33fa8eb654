//go:build realhost

package networks

import (
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
)

// BenchmarkManyInterfaces measures two idle agents with one pod each in the same minute. One host has 300 further interfaces.
func BenchmarkManyInterfaces(b *testing.B) {
	few := newSite(b, ordinaryHost{}).subject.PID()
	many := newSite(b, ordinaryHost{setup: manyInterfaces}).subject.PID()
	time.Sleep(20 * time.Second) // the checks after a start

	fewBefore := runtimetest.CPUTime(b, few)
	manyBefore := runtimetest.CPUTime(b, many)
	time.Sleep(time.Minute)
	fewUsed := runtimetest.CPUTime(b, few) - fewBefore
	manyUsed := runtimetest.CPUTime(b, many) - manyBefore

	for b.Loop() { // a minute is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(100*fewUsed.Minutes(), "few-cpu-%")
	b.ReportMetric(100*manyUsed.Minutes(), "many-cpu-%")
	b.ReportMetric(manyUsed.Seconds()/fewUsed.Seconds(), "ratio")
}
