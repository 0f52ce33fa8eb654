//go:build realhost

package faults

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// layout describes a fleet. The zero value is two doors, which are the seeds in cluster.join, and the plain host host-03, which is
// the affected host. All run the DaemonSet web.
type layout struct {
	hosts, doors int // the first hosts are the doors
	// off is the number of hosts, counted from the last, that are not started.
	off int
	// affected and witness are numbers of hosts, counted from 1. The defaults are the last host and the first door.
	affected, witness int
	// config changes the configuration of every host.
	config func(h *lab.Host, config map[string]any)
	// privateMounts gives each host its own mount namespace.
	privateMounts bool
	// beforeStart runs before any host is started.
	beforeStart step
}

// onDoor is the default fleet with a door as the affected host.
var onDoor = layout{affected: 2}

// fleet is the lab of one row.
type fleet struct {
	*labtest.Fleet
	// affected gets the fault. witness stays healthy, and is the host through which objects are written if it is a door.
	affected, witness *lab.Host
	// undo reverts what the steps of the row have injected.
	undo []func()
}

// step changes a fleet. It ends the test if it fails.
type step func(f *fleet)

// steps returns a step that runs several in order.
func steps(all ...step) step {
	return func(f *fleet) {
		for _, s := range all {
			s(f)
		}
	}
}

// starting limits the fleets that start at the same time. A start keeps a processor busy, and many would starve the hosts of other rows.
var starting = make(chan struct{}, 2)

// newFleet starts a new fleet and waits until it is healthy.
func newFleet(t *testing.T, l layout) *fleet {
	starting <- struct{}{}
	defer func() { <-starting }()
	f := &fleet{}
	hosts, doors := cmp.Or(l.hosts, 3), cmp.Or(l.doors, 2)
	f.Fleet = labtest.NewFleet(t, hosts, lab.Options{
		PrivateCNI: l.privateMounts,
		NoDoor:     func(i int) bool { return i >= doors },
		Config: func(i int, config map[string]any) {
			seeds := config["cluster.join"].([]string)
			config["cluster.join"] = seeds[:min(2, len(seeds))]
			if l.config != nil && f.Fleet != nil {
				l.config(f.Hosts[i], config)
			}
		},
	})
	f.Timeout = 2 * time.Minute
	f.affected, f.witness = f.Hosts[cmp.Or(l.affected, hosts)-1], f.Hosts[cmp.Or(l.witness, 1)-1]
	for _, h := range f.Hosts {
		f.Must(h.Configure(nil)) // again, now that l.config can be given the host
	}
	if l.beforeStart != nil {
		l.beforeStart(f)
	}
	for _, h := range f.Hosts[:hosts-l.off] {
		f.Must(h.Start(t.Context()))
	}
	f.Must(f.Meet(t.Context()))
	f.apply(web)
	f.Run(f.Hosts[0], "", "rollout", "status", "ds/web")
	f.awaitHealth("in a new fleet", within)
	return f
}

// apply applies a manifest through the first door. $HOST stands for the name of the affected host, and $DIR for its directory.
func (f *fleet) apply(manifest string) {
	f.T.Helper()
	f.Run(f.Hosts[0], strings.NewReplacer("$HOST", f.affected.Name, "$DIR", f.affected.Dir).Replace(manifest), "apply", "-f", "-")
}

// awaitOutput repeats a command on a host until its output matches a regular expression.
func (f *fleet) awaitOutput(h *lab.Host, want string, args ...string) {
	f.T.Helper()
	labtest.Eventually(f.T, within, "picket "+strings.Join(args, " ")+" on "+h.Name, func() error {
		if out, err := f.Try(h, "", args...); err != nil || !matches(want, out) {
			return fmt.Errorf("want %q; got %q, %v", want, out, err)
		}
		return nil
	})
}

// path returns the path of a file of the affected host.
func (f *fleet) path(name string) string { return filepath.Join(f.affected.Dir, name) }

// web runs on every host of every fleet.
const web = `
apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {token: first}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "trap 'exit 0' TERM; sleep 1d & wait"]
        envFrom: [{secretRef: {name: web}}]
`
