//go:build upgrade

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// BenchmarkSharedConfigMap compares the door of this source with that of the last release without snapshots, while they take turns to
// accept edits of a ConfigMap of 220 KiB that 30 DaemonSets use. Run it with -benchtime 100x.
func BenchmarkSharedConfigMap(b *testing.B) {
	all := releases(b)
	beforeSnapshots := all[slices.IndexFunc(all, build.isLastWithoutSnapshots)].name
	for name, spec := range map[string]string{"pods": "hostNetwork: true", "none": "nodeName: elsewhere"} {
		b.Run(name, func(b *testing.B) {
			this := scratch(b, "this")
			labtest.Compile(b, root, this, "./cmd/...")
			doors := []*sharingDoor{newSharingDoor(b, labtest.Release(b, beforeSnapshots), spec), newSharingDoor(b, this, spec)}
			began := []time.Duration{doors[0].cpu(), doors[1].cpu()}
			for b.Loop() {
				for _, d := range doors {
					d.edit("replace")
				}
				time.Sleep(2500 * time.Millisecond) // faster edits would replace each other's revisions
			}
			time.Sleep(5 * time.Second)
			b.ReportMetric(0, "ns/op")
			for i, name := range []string{"old", "this"} {
				b.ReportMetric(float64((doors[i].cpu()-began[i]).Milliseconds())/float64(b.N), name+"-cpu-ms/edit")
				b.ReportMetric(doors[i].peakMiB(), name+"-peak-MiB")
			}
		})
	}
}

// sharingDoor is a fleet of one host.
type sharingDoor struct {
	*labtest.Fleet
	edits int
}

func newSharingDoor(b *testing.B, programs, spec string) *sharingDoor {
	d := &sharingDoor{Fleet: labtest.NewFleet(b, 1, lab.Options{Binaries: programs, Unraised: true})}
	door := d.Hosts[0]
	d.Boot(door)
	d.Eventually("the fleet cannot be raised", func() error { _, err := d.Try(door, "", "raise"); return err })
	d.Run(door, others, "apply", "-f", "-")
	d.edit("create")
	var all strings.Builder
	for i := range 30 {
		name := fmt.Sprint("daemon-", i)
		text, _, _ := strings.Cut(daemon{name: name, annotations: `picket.io/restart-on-config: "true"`, spec: spec}.String(), "---")
		all.WriteString(strings.NewReplacer("configMap: {name: "+name, "configMap: {name: shared", "$(cat /etc/given/*)", "").Replace(text) + "---\n")
	}
	d.Run(door, all.String(), "apply", "--wait", "-f", "-")
	return d
}

func (d *sharingDoor) edit(verb string) {
	d.edits++
	value := fmt.Sprint("edit ", d.edits, "\n", strings.Repeat(strings.Repeat("x", 63)+"\n", 220<<10/64))
	d.Run(d.Hosts[0], fmt.Sprintf(`{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shared"}, "data": {"value": %q}}`, value), verb, "-f", "-")
}

func (d *sharingDoor) agent() procfs.Proc {
	p, err := procfs.NewProc(d.Hosts[0].PID())
	d.Must(err)
	return p
}

func (d *sharingDoor) cpu() time.Duration {
	stat, err := d.agent().Stat()
	d.Must(err)
	return time.Duration(stat.CPUTime() * float64(time.Second))
}

func (d *sharingDoor) peakMiB() float64 {
	status, err := d.agent().NewStatus()
	d.Must(err)
	return float64(status.VmHWM) / (1 << 20)
}
