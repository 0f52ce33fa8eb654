//go:build ansible

package ansible

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const speedRounds = 5

func TestSpeedOfThreeHosts(t *testing.T)  { measureSpeed(t, 3) }
func TestSpeedOfTwelveHosts(t *testing.T) { measureSpeed(t, 12) }

// measureSpeed is a benchmark. It runs a plain role, site and a push in turn, with Ansible's defaults and pipelining.
func measureSpeed(t *testing.T, hosts int) {
	if !longtest.Soak() {
		t.Skip("this benchmark needs PICKET_SOAK=1")
	}
	if !labtest.OnController(t) {
		return
	}
	f := newFleet(t, hosts)
	f.write("ansible.cfg", "")
	inventory := "picket:\n  vars: {picket_package: ~/prod/picket_*.deb, picket_pki_dir: ~/prod/pki, picket_manifests: ~/prod/manifests, picket_protect: true}\n  hosts:\n"
	for _, m := range f.machines {
		inventory += fmt.Sprintf("    %s: {ansible_host: %s}\n", m.Name, m.Address)
	}
	f.write("inventory.yml", inventory)
	debian, err := runtimetest.DebianDir()
	if err != nil {
		t.Fatal(err)
	}
	runs := []struct{ name, arguments string }{
		{"plain role", "picket/test/ansible/testdata/plain-role/site.yml -e program=" + filepath.Join(debian, "usr/bin/prometheus-node-exporter")},
		{"site", "picketd.picket.site"},
		{"push", "picketd.picket.site " + onlyManifests},
	}
	timed := func(arguments string) (seconds float64, output string) {
		began := time.Now()
		output = f.shell("ansible-playbook -i inventory.yml " + arguments)
		return time.Since(began).Seconds(), output
	}
	for _, run := range runs[:2] {
		seconds, _ := timed(run.arguments)
		t.Logf("%d hosts, first installation with %s: %.1f s", hosts, run.name, seconds)
	}

	times, lines := make([][]float64, len(runs)), make([]int, len(runs))
	for range speedRounds {
		for i, run := range runs {
			seconds, output := timed(run.arguments)
			if f.changed(output) {
				t.Fatalf("%s changes something:\n%s", run.name, output)
			}
			times[i], lines[i] = append(times[i], seconds), strings.Count(output, "\n")
		}
	}
	t.Logf("%d hosts, resident memory in KiB on a door:\n%s", hosts, f.machines[0].Run("ps -o comm=,rss= -C picketd,containerd"))
	for i, run := range runs {
		slices.Sort(times[i])
		median := times[i][speedRounds/2]
		t.Logf("%d hosts, unchanged %s: %.1f s (%.1f to %.1f), %.2f times the plain role, %d lines",
			hosts, run.name, median, times[i][0], times[i][speedRounds-1], median/times[0][speedRounds/2], lines[i])
	}
}
