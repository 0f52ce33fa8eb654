//go:build realhost

package e2e

import (
	"os/exec"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// unannotatedDaemon is shippedDaemon as a chart without a place for annotations has it.
var unannotatedDaemon = regexp.MustCompile(`(?m)^  annotations:\n(    picket.*\n)+`).ReplaceAllString(shippedDaemon, "")

// With no label and no annotation, a bad image or ConfigMap stops at the only plain host, whichever client deploys it.
func TestRealProtection(t *testing.T) {
	f := newRealFleet(t, 3, 0, lab.Options{NoDoor: func(i int) bool { return i == 2 }})
	labtest.Kubectl(f.T) // builds it before any timeout runs
	for _, tag := range []string{"good", "bad", "corrected"} {
		f.pushVersion("ship:"+tag, "")
	}
	door := f.Hosts[0]
	first := &shipper{realFleet: f, client: "kubectl", name: "first", dir: t.TempDir(), manifest: unannotatedDaemon}
	first.expectUpdate(goodShipment)
	before := first.observe(f.Hosts...)
	f.matches(f.Run(door, "", "status"), `run: picket protect\n(?s:.*)Nothing is wrong`)
	f.matches(f.Run(door, "", "protect"), `picket.io/waves: "1 host; 10%"`)
	f.Run(door, "", "patch", "configmap/picket-defaults", "-n", "kube-system", "-p", `{"data": {"wave-soak": "1s"}}`)
	f.matches(f.Run(door, "", "why", "ds/first"), `Protected: .*wave-soak "1s" \(default\)`)

	var running sync.WaitGroup // t.Parallel would run only one case for each processor
	for what, v := range map[string]struct{ bad, corrected shipment }{
		"image":  {shipment{"bad", "good"}, shipment{"corrected", "good"}},
		"config": {shipment{"good", "bad"}, shipment{"good", "corrected"}},
	} {
		for _, client := range []string{"helm3", "helm4", "kubectl", "file"} {
			if client == "helm3" || client == "helm4" {
				f.Must(exec.Command("../../scripts/tool", client, "version").Run()) // builds it if it is missing
			}
			name, dir := client+"-"+what, t.TempDir()
			running.Go(func() {
				t.Run(name, func(t *testing.T) {
					s := &shipper{realFleet: &realFleet{f.For(t)}, client: client, name: name, dir: dir, manifest: unannotatedDaemon}
					s.expectUpdate(goodShipment)
					s.expectRollback(v.bad)
					s.expectUpdate(v.corrected)
				})
			})
		}
	}
	running.Wait()

	f.matches(f.Run(door, "", "protect", "--off"), "The fleet is not protected")
	first.waitWith("rollout", "status", "ds/first")
	if now := first.observe(f.Hosts...); !slices.Equal(now, before) {
		t.Errorf("protection has changed the hosts from %q to %q", before, now)
	}
}
