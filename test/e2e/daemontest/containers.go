package daemontest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// QuietTime is how long a test watches for something that must not happen. An update begins two seconds after its change.
const QuietTime = 8 * time.Second

// Start is the start of a container, as the container has recorded it.
type Start struct {
	PID string
	Payload
}

// Observation describes the containers of one host.
type Observation struct {
	Starts []Start // the oldest first
	// Running has the version of the last container, and the password that it has mounted now. It is zero if the container has exited.
	Running Payload
}

// Observe returns an observation for each host, by its name. It reads the kernel's files, and does not ask picket.
func (d *Daemon) Observe(hosts ...*lab.Host) map[string]Observation {
	d.T.Helper()
	all := map[string]Observation{}
	for _, h := range hosts {
		starts := d.Starts(h)
		all[h.Name] = Observation{Starts: starts, Running: runningPayload(starts)}
	}
	return all
}

// Starts returns the containers that a host has started, the oldest first.
func (d *Daemon) Starts(h *lab.Host) []Start {
	d.T.Helper()
	text, err := os.ReadFile(filepath.Join(d.dir, h.Name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	d.Must(err)

	var starts []Start
	for line := range strings.Lines(string(text)) {
		pid, rest, _ := strings.Cut(strings.TrimSpace(line), ",")
		version, password, _ := strings.Cut(rest, ",")
		starts = append(starts, Start{PID: pid, Payload: Payload{Version: version, Password: password}})
	}
	return starts
}

func runningPayload(starts []Start) Payload {
	if len(starts) == 0 {
		return Payload{}
	}
	last := starts[len(starts)-1]
	root := filepath.Join("/proc", last.PID, "root")
	if _, err := os.Stat(filepath.Join(root, "started")); err != nil {
		return Payload{}
	}

	password, _ := os.ReadFile(filepath.Join(root, "secret", "password")) // an optional Secret may have no files
	return Payload{Version: last.Version, Password: string(password)}
}

// AwaitRunning waits until each of the hosts runs a container that has started with a payload, and still has its password mounted.
func (d *Daemon) AwaitRunning(want Payload, hosts ...*lab.Host) {
	d.T.Helper()
	d.Eventually(fmt.Sprintf("%s runs %v", d.Name, want), func() error {
		all := d.Observe(hosts...)
		for _, o := range all {
			if o.Running != want || o.Starts[len(o.Starts)-1].Payload != want {
				return fmt.Errorf("the containers are %v", all)
			}
		}
		return nil
	})
}

// ExpectUnchanged checks that the hosts of an earlier observation have started and stopped no container, and have the same files.
func (d *Daemon) ExpectUnchanged(before map[string]Observation) {
	d.T.Helper()
	hosts := slices.DeleteFunc(slices.Clone(d.Hosts), func(h *lab.Host) bool {
		_, ok := before[h.Name]
		return !ok
	})

	now := d.Observe(hosts...)
	if !reflect.DeepEqual(now, before) {
		d.T.Fatalf("the containers of %s have changed\nfrom %v\nto   %v", d.Name, before, now)
	}
}

// ExpectQuiet repeats ExpectUnchanged for QuietTime.
func (d *Daemon) ExpectQuiet(before map[string]Observation) {
	d.T.Helper()
	for began := time.Now(); time.Since(began) < QuietTime; time.Sleep(200 * time.Millisecond) {
		d.ExpectUnchanged(before)
	}
}

// HostsThatStarted returns the names of the hosts on which a container has ever started with a payload.
func (d *Daemon) HostsThatStarted(payload Payload) []string {
	d.T.Helper()
	var names []string
	for _, h := range d.Hosts {
		if slices.ContainsFunc(d.Starts(h), func(s Start) bool { return s.Payload == payload }) {
			names = append(names, h.Name)
		}
	}
	return names
}
