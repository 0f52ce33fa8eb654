//go:build realhost

package e2e

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// syslogShipper returns a syslog-ng that sends a line per second to a port of a host.
func syslogShipper(backend *lab.Host, port int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shipper}
spec:
  selector: {matchLabels: {app: shipper}}
  template:
    metadata: {labels: {app: shipper}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 2
      containers:
      - name: shipper
        image: syslog-ng:1
        command:
        - sh
        - -c
        - |
          while seq -s ' ' 100; do sleep 1; done >/input &
          echo '@version: 3.38
          log { source { file("/input" flags(no-parse)); }; destination { network("%s" port(%d)); }; };' >/config
          exec /usr/sbin/syslog-ng --foreground --stderr --no-caps --cfgfile=/config --persist-file=/persist --pidfile=/pid --control=/control
`, backend.Address, port)
}

// A shipper with a wrong port keeps running. The canary holds the change, also after a restart of its agent, until the printed undo.
func TestRealShipperWithAWrongPort(t *testing.T) {
	t.Parallel()
	const port, wrongPort = 5140, 5141
	f, door, canary := newDaemonFleet(t)
	f.Timeout = 6 * time.Minute
	image, err := runtimetest.SyslogNGImage()
	f.Must(err)
	f.pushImage("syslog-ng:1", image)
	senders := f.countSenders(canary, door, port)
	f.protect("--strict")
	f.setDefaults(`"wave-soak": "1m, 0s"`)
	f.Run(door, syslogShipper(door, port), "apply", "--wait", "-f", "-") // its soak time is the baseline
	f.Until("the canary ships", func() bool { return senders.Load() > 0 })
	spared := f.awaitRunningPod(door, "shipper").UID

	out, err := f.Try(door, syslogShipper(door, wrongPort), "apply", "--wait", "-f", "-")
	if err == nil {
		t.Fatalf("apply --wait has accepted the wrong port:\n%s", out)
	}
	f.expectEvidence("apply --wait", out+err.Error())
	why, _ := f.Try(door, "", "why", "ds/shipper")
	f.expectEvidence("why", why)

	f.Must(canary.Restart(t.Context()))
	f.awaitNewComparison(door, "ds/shipper")
	f.awaitText(door, reasons.AnomalyHeld, "get", "ds/shipper", "-o", "jsonpath={.status.conditions[*].reason}")
	why, _ = f.Try(door, "", "why", "ds/shipper")
	f.expectEvidence("why after the restart", why)

	undo := regexp.MustCompile(`picket (rollout undo [^#\n]*)`).FindStringSubmatch(why)
	if undo == nil {
		t.FailNow() // expectEvidence has reported it
	}
	before := senders.Load()
	f.Run(door, "", strings.Fields(undo[1])...)
	f.Run(door, "", "rollout", "status", "ds/shipper")
	f.Until("the canary ships again", func() bool { return senders.Load() > before })
	f.awaitHealthy(door, f.awaitRunningPod(canary, "shipper"))
	if f.awaitRunningPod(door, "shipper").UID != spared {
		t.Errorf("the pod on %s was replaced", door.Name)
	}
}

// protect protects the fleet as soon as its fleet level allows that.
func (f *realFleet) protect(flags ...string) {
	f.T.Helper()
	f.Eventually("the fleet is protected", func() error {
		_, err := f.Try(f.Hosts[0], "", append([]string{"protect"}, flags...)...)
		return err
	})
}

func (f *realFleet) expectEvidence(command, output string) {
	f.T.Helper()
	f.T.Logf("%s:\n%s", command, output)
	for _, pattern := range []string{
		`Sent +[1-9]\d* B/s +0 B/s +ANOMALY`, "runs, but sends 100 % less", "picket rollout undo ds/shipper", "picket rollout promote ds/shipper",
	} {
		if !regexp.MustCompile(pattern).MatchString(output) {
			f.T.Errorf("the output of %s does not match %q", command, pattern)
		}
	}
}

// awaitNewComparison waits until the canary has compared its pod again. Until then, a restarted agent shows its saved result.
func (f *realFleet) awaitNewComparison(h *lab.Host, daemon string) {
	f.T.Helper()
	began, heading := time.Now(), regexp.MustCompile(`Comparison on \S+ at (\S+):`)
	f.Until("the canary has compared its pod again", func() bool {
		why, _ := f.Try(h, "", "why", daemon)
		match := heading.FindStringSubmatch(why)
		if match == nil {
			return false
		}
		at, err := time.Parse(time.RFC3339, match[1])
		return err == nil && at.After(began)
	})
}

// countSenders listens on a port of a backend, and counts the connections on which a sender delivers data.
func (f *realFleet) countSenders(sender, backend *lab.Host, port int) *atomic.Int64 {
	var listener net.Listener
	f.Must(backend.Inside(func() (err error) {
		listener, err = net.Listen("tcp", fmt.Sprint(backend.Address, ":", port))
		return err
	}))
	f.T.Cleanup(func() { listener.Close() })
	var senders atomic.Int64
	go serveConnections(listener, func(conn net.Conn) {
		from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
		if _, err := conn.Read(make([]byte, 1)); err == nil && from == sender.Address.String() {
			senders.Add(1)
		}
		_, _ = io.Copy(io.Discard, conn)
	})
	return &senders
}

// serveConnections returns when the listener is closed, and then closes its connections.
func serveConnections(listener net.Listener, serve func(net.Conn)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		go serve(conn)
	}
}
