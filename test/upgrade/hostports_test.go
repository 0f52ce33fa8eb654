//go:build upgrade

package upgrade

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// The daemon has two host ports. A program of the host listens on each of them.
const (
	resolverAddress = "127.0.0.53:53" // like systemd-resolved
	proxyAddress    = "0.0.0.0:8080"
)

// badVersion of a portDaemon exits at once.
const badVersion = "bad"

// portDaemon is a DaemonSet that answers with its version on the host ports 53 and 8080.
func portDaemon(version string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: dns
  annotations: {picket.io/wave-soak: 1s, picket.io/progress-deadline: "15"}
spec:
  selector: {matchLabels: {app: dns}}
  template:
    metadata: {labels: {app: dns}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: busybox
        command: [sh, -ec, "test %[1]s != %[2]s; mkdir /www; printf %[1]s >/www/index.html; trap exit TERM; httpd -f -h /www & wait"]
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
        ports:
        - {containerPort: 80, hostPort: 53}
        - {containerPort: 80, hostPort: 53, protocol: UDP}
        - {containerPort: 80, hostPort: 8080}
`, version, badVersion)
}

// A protected fleet whose daemon has host ports beside listeners is upgraded, updated, rolled back and rebooted. After each step the daemon
// answers on every host, and the listener on the loopback address has its clients.
func TestHostPortBesideAListener(t *testing.T) {
	all, this := releases(t), thisSource(t)
	t.Parallel()
	for _, old := range all {
		if old.has(levelOfProtection) {
			t.Run(old.name, func(t *testing.T) {
				old := old.built(t)
				t.Parallel()
				upgradeBesideListeners(t, old, this)
			})
		}
	}
}

func upgradeBesideListeners(t *testing.T, old, this build) {
	t.Helper()
	f := newFleet(t, old)
	f.Timeout = 2 * time.Minute
	f.raiseToOwnLevel()
	door, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	f.Run(door, "", "protect")
	refusesListeners := old.has(levelOfPortConflict) // release 1.2.0 gives a port only to a pod that was first
	if !refusesListeners {
		f.startListeners(f.Hosts...)
	}
	f.apply(door, portDaemon("1"))
	f.awaitAnswers("the installation", "1")
	f.Run(door, "", "rollout", "status", "daemonset/dns", "--timeout=60s")
	if refusesListeners {
		f.startListeners(f.Hosts...)
	}

	before := f.processesOf("dns")
	f.install(door, this)
	f.install(two, this)
	f.unchangedOf("dns", before)
	f.Must(three.Install(this.dir)) // its first agent of the new release finds no running pod
	f.runs[three] = this
	f.Must(three.Crash())
	f.bootWithListeners(three)
	f.awaitAnswers("the upgrade", "1")

	f.apply(door, portDaemon("2"))
	f.awaitAnswers("the update", "2")
	f.Run(door, "", "rollout", "status", "daemonset/dns", "--timeout=60s")
	f.checkResolvers()
	f.Until("no event warns about the listener", func() bool {
		events, _ := f.Try(door, "", "get", "events", "--field-selector=reason=HostPortConflict")
		return strings.Contains(events, "8080/TCP") && !strings.Contains(events, "port 53/")
	})

	f.Run(door, "", "finish-upgrade")
	f.apply(door, portDaemon(badVersion))
	f.awaitShown("dns", `{.metadata.annotations.picket\.io/rolled-back}`, `>`)
	f.awaitAnswers("the automatic rollback", "2")
	f.Run(door, "", "rollout", "undo", "daemonset/dns", "--to-revision=1")
	f.awaitAnswers("the undo", "1")

	f.Must(two.PowerOff(t.Context()))
	f.bootWithListeners(two)
	f.Must(door.Crash())
	f.bootWithListeners(door)
	f.awaitAnswers("the reboots", "1")
	f.checkResolvers()
}

// startListeners starts the other programs of hosts. They answer with "host".
func (f *fleet) startListeners(hosts ...*lab.Host) {
	f.T.Helper()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "host") })}
	f.T.Cleanup(func() { server.Close() })
	listen := func() error {
		for _, address := range []string{resolverAddress, proxyAddress} {
			l, err := net.Listen("tcp4", address)
			if err != nil {
				return err
			}
			go server.Serve(l)
		}
		packets, err := net.ListenPacket("udp4", resolverAddress)
		if err != nil {
			return err
		}
		f.T.Cleanup(func() { packets.Close() })
		go func() {
			for {
				_, client, err := packets.ReadFrom(make([]byte, 1))
				if err != nil {
					return
				}
				packets.WriteTo([]byte("host"), client)
			}
		}()
		return nil
	}
	for _, h := range hosts {
		f.Must(h.Inside(listen))
	}
}

// bootWithListeners boots a host whose other programs start before picketd.
func (f *fleet) bootWithListeners(h *lab.Host) {
	f.T.Helper()
	f.Must(h.Run("busybox", "ip", "link", "set", "lo", "up"))
	f.startListeners(h)
	f.Boot(h)
}

// awaitAnswers waits until a version of the daemon answers another host, on both ports of every host.
func (f *fleet) awaitAnswers(step, version string) {
	f.T.Helper()
	for i, h := range f.Hosts {
		client := f.Hosts[(i+1)%len(f.Hosts)]
		f.Eventually("the daemon does not answer after "+step, func() error {
			at := func(port string) string { return net.JoinHostPort(h.Address.String(), port) }
			return errors.Join(f.expectAnswer(client, "tcp", at("53"), version), f.expectAnswer(client, "tcp", at("8080"), version))
		})
	}
	f.logf("version %s answers after %s", version, step)
}

// checkResolvers checks that the programs of each host reach its listener on the loopback address.
func (f *fleet) checkResolvers() {
	f.T.Helper()
	for _, h := range f.Hosts {
		f.Must(errors.Join(f.expectAnswer(h, "tcp", resolverAddress, "host"), f.expectAnswer(h, "udp", resolverAddress, "host")))
	}
}

// expectAnswer sends an HTTP request from a host, and compares the end of the response.
func (f *fleet) expectAnswer(from *lab.Host, network, address, want string) error {
	conn, err := from.Dial(f.T.Context(), network, address)
	if err != nil {
		return fmt.Errorf("from %s: %w", from.Name, err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	var response io.Reader = conn
	if network == "udp" { // a datagram has no end of file
		response = io.LimitReader(conn, int64(len(want)))
	}
	answer, err := io.ReadAll(response)
	if err != nil || !strings.HasSuffix(string(answer), want) {
		return fmt.Errorf("%s %s answers %s with %q (%v), want %q", network, address, from.Name, answer, err, want)
	}
	return nil
}
