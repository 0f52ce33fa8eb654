package host

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
)

var webName = types.NamespacedName{Namespace: "default", Name: "web"}

// act runs an action on the host itself, and returns its warning.
func act(h *agenttest.Host, action stopped.Action) string {
	h.T.Helper()
	_, warning, err := h.Backend().ActOnDaemon(context.Background(), webName, action, "root")
	agenttest.MustSucceed(h.T, err)
	h.After(5 * time.Second)
	return warning
}

func expectContainers(h *agenttest.Host, want int, when string) {
	h.T.Helper()
	if got := len(h.Running()); got != want {
		h.T.Fatalf("%d containers run %s, want %d", got, when, want)
	}
}

// exitsOf returns the causes and codes of web's recorded exits.
func exitsOf(h *agenttest.Host) string {
	var list []string
	for _, e := range h.Loop.Exits.List(webName) {
		list = append(list, fmt.Sprint(e.Cause, " ", e.Code))
	}
	return strings.Join(list, ", ")
}

func TestAPlainHostStopsAndStartsADaemonWithoutADoor(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain := f.Hosts[0], f.Named("host-03")
		door.Apply(agenttest.SecretOf("login", "first"))
		door.Apply(agenttest.WebWithLogin("busybox:1", ""))
		f.Within(time.Minute, "web runs", func() bool { return door.WebReady(4, 4) })
		others := func() string { return fmt.Sprint(door.Running()[0].ID, f.Named("host-04").Running()[0].ID) }
		before := others()

		act(plain.Host, stopped.ActionStop)
		plain.After(time.Hour)
		status := door.PodReport()
		if !status.OK || len(status.Stopped) != 1 || !strings.HasPrefix(status.Stopped[0].String(), "default/web on host-03: stopped by root at") {
			t.Errorf("status has the stops %v and the problems %v", status.Stopped, status.Problems)
		}
		if metric := plain.Scrape("picket_daemon_stopped"); !strings.Contains(metric, `daemonset="web",namespace="default",node="host-03",user="root"`) {
			t.Errorf("the metric is %q", metric)
		}

		f.Isolate("host-03")
		plain.PowerOff()
		plain.Boot()
		plain.After(5 * time.Minute)
		expectContainers(plain.Host, 0, "after a reboot")
		act(plain.Host, stopped.ActionStart)
		expectContainers(plain.Host, 1, "after the start, which needs the Secret")

		f.Net.Heal()
		f.Within(5*time.Minute, "the door sees the start", func() bool { return door.WebReady(4, 4) && len(door.PodReport().Stopped) == 0 })
		if others() != before {
			t.Error("a container on another host has restarted")
		}
	})
}

func TestOperatorsStopDaemonsThroughADoor(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door := f.Hosts[0]
		f.RunWeb(4)
		post := func(role pki.Role, path string) (string, error) {
			result := f.Client(door, role).CoreV1().RESTClient().Post().AbsPath(path).Do(t.Context())
			body, _ := result.Raw() // Error has the agent's message
			return string(body), result.Error()
		}
		onHost := func(host, action string) string { return route.DaemonAction.Path(host, "default", "web", action) }
		f.Named("host-04").PowerCut()
		door.After(time.Minute)

		_, err := post(pki.Viewer, onHost("host-03", "stop"))
		agenttest.ExpectErrorText(t, err, "the role operator is required")
		_, err = post(pki.Operator, onHost("host-09", "stop"))
		agenttest.ExpectErrorText(t, err, "run: picket get nodes")
		_, err = post(pki.Operator, onHost("host-04", "stop"))
		agenttest.ExpectErrorText(t, err, "host-04 is unreachable. Try again")

		_, err = post(pki.Operator, onHost("host-03", "restart"))
		f.Must(err)
		answer, err := post(pki.Operator, route.DaemonSetStop.Path("default", "web"))
		f.Must(err)
		if !strings.Contains(answer, `"field":"host-04"`) {
			t.Errorf("the response does not name the host that is off: %s", answer)
		}
		door.After(5 * time.Second)
		expectContainers(f.Named("host-03").Host, 0, "after stop --all")
		answer, err = post(pki.Operator, route.DaemonSetStart.Path("default", "web"))
		f.Must(err)
		if strings.Contains(answer, "host-04") {
			t.Errorf("the start fails on a host that was never stopped: %s", answer)
		}
		door.After(5 * time.Second)

		list, err := f.Named("host-03").Loop.Changelog.List(t.Context())
		f.Must(err)
		var got []string
		for _, c := range list.Changes[1:] {
			got = append(got, fmt.Sprint(c.User, " ", c.Number, " ", c.Changed))
		}
		const all = " on host-01, host-02, host-03]"
		if want := "[controller 0 [restarted on host-03] controller 0 [stopped" + all + " controller 0 [started" + all + "]"; fmt.Sprint(got) != want {
			t.Errorf("the history has %v, want %s", got, want)
		}
	})
}

func TestAStopWaitsForTheEndOfAnUpgrade(t *testing.T) {
	agenttest.WithFleetAt(t, fleetlevel.Previous, 1, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(1)
		_, _, err := f.Hosts[0].Backend().ActOnDaemon(t.Context(), webName, stopped.ActionStop, "root")
		agenttest.ExpectErrorText(t, err, "picket finish-upgrade")
	})
}

func TestAStopWorksOnAFullDiskAndIsSavedLater(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		f.RunWeb(1)
		repair := h.RejectStateWrites()
		if warning := act(h.Host, stopped.ActionStop); !strings.Contains(warning, "a reboot would undo it") {
			t.Errorf("the warning is %q", warning)
		}
		expectContainers(h.Host, 0, "after the stop")

		repair()
		h.After(time.Minute)
		h.PowerCut()
		h.Boot()
		h.After(time.Minute)
		expectContainers(h.Host, 0, "after a power failure")
	})
}

func TestAStopOutlastsDamageToItsRecord(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		f.RunWeb(1)
		act(h.Host, stopped.ActionStop)
		f.Must(h.Loop.Fleet.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("sequences")).Put([]byte("stops"), []byte("{")) }))

		h.PowerCut()
		h.Boot()
		h.After(time.Minute)
		expectContainers(h.Host, 0, "after a reboot")
		if list, err := h.Loop.State.LoadStops(); err != nil || len(list) != 1 {
			t.Errorf("the record has %v and the error %v", list, err)
		}
	})
}

func TestExitsOutlastAnUpdateAndAReboot(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		f.RunWeb(1)
		for range 3 {
			h.Fake.Exit(h.Running()[0].ID, 137)
			h.After(time.Minute)
		}
		h.Apply(agenttest.WebOf("busybox:2", ""))
		h.After(time.Minute)
		h.PowerCut()
		h.Boot()
		h.After(time.Minute)

		if got, want := exitsOf(h.Host), "Exited 137, Exited 137, Exited 137, Stopped 143, Lost 255"; got != want {
			t.Errorf("the exits are %s, want %s", got, want)
		}
	})
}

func TestAnUncleanStopIsReportedAndFailsNoUpdate(t *testing.T) {
	for cause, end := range map[string]func(h *agenttest.FleetHost, id string){
		"exited with code 2 while it stopped":                  func(h *agenttest.FleetHost, id string) { h.Fake.Exit(id, 2) },
		"crashed with code 139 (SIGSEGV) while it stopped":     func(h *agenttest.FleetHost, id string) { h.Fake.Exit(id, 139) },
		"did not stop within its grace period, and was killed": func(*agenttest.FleetHost, string) {},
	} {
		agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
			door, h := f.Hosts[0], f.Hosts[1]
			f.RunWeb(2)
			h.Fake.SetDeaf("web-0")
			update := func(image string, end func(*agenttest.FleetHost, string)) {
				id := h.Running()[0].ID
				door.Apply(agenttest.WebOf(image, ""))
				f.Within(time.Minute, "the old pod stops", func() bool {
					return slices.ContainsFunc(h.Pods(), func(p *corev1.Pod) bool { return p.Spec.NodeName == "host-02" && p.DeletionTimestamp != nil })
				})
				end(h, id)
				f.Within(time.Minute, "the update completes", door.RolledOut)
			}

			update("busybox:2", end)
			why := door.Why()
			why.OmitWell()
			if message, _ := report.DescribeUncleanStops(why); !strings.HasPrefix(message, "on host-02, the previous pod "+cause) {
				t.Errorf("the warning is %q", message)
			}
			if events := h.EventsOf(reasons.UncleanStop); len(events) != 1 {
				t.Errorf("the events are %q", events)
			}

			update("busybox:3", func(h *agenttest.FleetHost, id string) { h.Fake.Exit(id, 0) })
			if message, _ := report.DescribeUncleanStops(door.Why()); message != "" {
				t.Errorf("after a clean stop, the warning is %q", message)
			}
		})
	}
}
