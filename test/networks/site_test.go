//go:build realhost

package networks

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const router = "198.18.0.1"

const webDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/hostname: host-02}
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "echo -n pod >index.html; exec httpd -f"]
        ports: [{containerPort: 80, hostPort: 8080}, {containerPort: 8125, hostPort: 8125, protocol: UDP}]
`

// freshHost hides this machine's resolver, and adds the programs of scripts/test-packages.sh. The host's /etc and /run are private.
const freshHost = `mount -t overlay -o lowerdir=/usr:$DEBIAN/usr none /usr; mount -t overlay -o lowerdir=/lib/:$DEBIAN/lib none /lib/
	mkdir -p /run/systemd; mount -t tmpfs none /run/systemd
	rm -f /etc/resolv.conf; echo nameserver ` + router + ` >/etc/resolv.conf
	for link in all default eth0 eth1; do sysctl net.ipv4.conf.$link.rp_filter=0; done
`

// site is a fleet whose subject is an ordinary host with webDaemon. The host's own program has port 2222.
type site struct {
	*fleet
	host    ordinaryHost
	address netip.Addr // that the subject has chosen at its first start
	peers   string     // the last bytes of the hosts' addresses
	service *sandbox.Process

	seedAddress   atomic.Value      // the netip.Addr of seedName
	expectedExits map[*lab.Host]int // for changes of the address that a story has caused
}

func newSite(t testing.TB, host ordinaryHost) *site {
	t.Helper()
	size, seed := 2, 0
	if host.wholeSite {
		size, seed = 3, 2
	}
	f := labtest.NewFleet(t, size, lab.Options{Uplink: true, PrivateCNI: true, Config: func(_ int, config map[string]any) {
		config["cluster.join"] = config["cluster.join"].([]string)[seed : seed+1]
		if host.namedSeed {
			config["cluster.join"] = []string{seedName + ":9745"}
		}
		delete(config, "metrics.listen")
	}})
	s := &site{fleet: &fleet{Fleet: f, witness: f.Hosts[0], subject: f.Hosts[1]}, host: host, peers: "11 12 13"}
	s.seedAddress.Store(s.witness.Address)
	s.expectedExits = map[*lab.Host]int{}
	if host.release != "" {
		for _, h := range s.Hosts {
			s.Must(h.Install(labtest.Release(t, host.release)))
		}
	}

	t.Cleanup(s.stopService)
	s.startRouter()
	s.boot(s.Hosts...)

	s.Run(s.witness, webDaemon, "apply", "-f", "-")
	s.awaitContainer("")
	s.address = netip.MustParseAddr(s.Run(s.subject, "", "get", "pods", "-o", "jsonpath={.items[0].status.hostIP}"))
	return s
}

// startRouter serves a web page, and resolves every name but seedName to the router.
func (s *site) startRouter() {
	s.Must(sandbox.IP(s.RouterNamespace(), "address add 198.19.0.1/24 dev wire"))
	s.serve(s.RouterNamespace(), ":80", "router")
	resolve := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		answer := new(dns.Msg).SetReply(query)
		answer.RecursionAvailable = true
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			address := router
			if q.Name == dns.Fqdn(seedName) {
				address = fmt.Sprint(s.seedAddress.Load())
			}
			record, _ := dns.NewRR(q.Name + " A " + address)
			answer.Answer = []dns.RR{record}
		}
		_ = w.WriteMsg(answer)
	})
	socket := s.listenUDP(s.RouterNamespace(), router+":53")
	go func() { _ = dns.ActivateAndServe(nil, socket, resolve) }() // ends with the socket
}

func (s *site) boot(hosts ...*lab.Host) {
	s.T.Helper()
	s.Must(s.Lab.Boot(s.T.Context()))
	for _, h := range hosts {
		s.shellOn(h, freshHost)
		if h == s.subject || s.host.wholeSite {
			s.shellOn(h, s.host.setup)
		}
	}
	if s.host.service != "" {
		var err error
		s.service, err = sandbox.Start(s.command(s.subject, s.host.service), "", filepath.Join(s.subject.Dir, "service.log"))
		s.Must(err)
		s.Must(s.service.AwaitReady(s.T.Context(), func() error { return s.command(s.subject, s.host.whenUp).Run() }))
	}
	s.serve(s.subject.Namespace, ":2222", "program")
	s.Boot(hosts...)
}

func (s *site) stopService() { s.Must(s.service.Stop(syscall.SIGTERM)) }

// update restarts the agent, as a new package does, and replaces the pod.
func (s *site) update() {
	s.T.Helper()
	former := s.awaitContainer("")
	s.Must(s.subject.Restart(s.T.Context()))
	s.Run(s.witness, "", "rollout", "restart", "daemonset/web")
	s.Run(s.witness, "", "rollout", "status", "daemonset/web")
	s.awaitContainer(former)
}

func (s *site) reboot() {
	s.T.Helper()
	former := s.awaitContainer("")
	s.stopService()
	s.Must(s.subject.Crash())
	s.boot(s.subject)
	s.awaitContainer(former)
}

// stayQuiet fails if an agent has changed its address unexpectedly, or exits within d.
func (s *site) stayQuiet(d time.Duration) {
	s.T.Helper()
	select {
	case <-s.subject.Ended():
	case <-s.witness.Ended():
	case <-time.After(d):
	}
	for _, h := range s.Hosts[:2] {
		if h.PID() == 0 || addressChanges(h) > s.expectedExits[h] {
			s.T.Fatalf("picketd has exited on %s", h.Name)
		}
	}
}

// followRemedy waits for the host's problem in picket status, and runs the command in its message.
func (s *site) followRemedy() {
	s.T.Helper()
	if s.host.problem == "" {
		return
	}
	status := s.awaitOutput("get no answers", "status")
	if _, err := s.Try(s.witness, "", "status"); err == nil || !strings.Contains(status, s.host.problem) {
		s.T.Errorf("want exit code 1 and %q:\n%s", s.host.problem, status)
	}
	if s.podFetches(router) == nil {
		s.T.Errorf("the pod has a network, but picket status says:\n%s", status)
	}
	s.shell(regexp.MustCompile(`ip rule add .*`).FindString(status))
}

// expectService checks what every host owes its user.
func (s *site) expectService(when string) {
	s.T.Helper()
	s.T.Log(when)
	s.awaitAddress(s.address)
	s.Eventually("the pod and the host's program work", func() error {
		return errors.Join(s.podFetches(router), s.answers(s.witness, s.address, 8080, "pod"), s.answers(s.witness, s.address, 2222, "program"))
	})
	if s.host.warning != "" {
		s.awaitOutput(s.host.warning, "get", "events", "--field-selector=type=Warning")
	} else {
		s.Eventually("the pod resolves a name", func() error { return s.podFetches("router.test") })
	}
	s.awaitHealth()
	s.stayQuiet(0)
}

// awaitOutput repeats a command on the witness until it prints a text.
func (s *site) awaitOutput(want string, args ...string) (output string) {
	s.T.Helper()
	s.Until("picket prints "+want, func() bool {
		time.Sleep(500 * time.Millisecond) // each poll starts a program
		output, _ = s.Try(s.witness, "", args...)
		return strings.Contains(output, want)
	})
	return output
}

func (s *site) podFetches(server string) error {
	_, err := s.Try(s.subject, "", "exec", "daemonset/web", "--", "timeout", "3", "wget", "-qO-", "http://"+server)
	return err
}

// answers returns an error unless a client gets a page with the wanted text.
func (s *site) answers(client *lab.Host, server netip.Addr, port uint16, want string) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), 3*time.Second)
	defer cancel()
	address := netip.AddrPortFrom(server, port).String()
	page, err := sandbox.Request(ctx, sandbox.Client(client.Namespace, "tcp", address), http.MethodGet, "http://"+address, "")
	if string(page) != want {
		return errors.Join(fmt.Errorf("%s answers %q, want %q", address, page, want), err)
	}
	return nil
}

// serve runs a web server in a network namespace.
func (s *site) serve(namespace, address, page string) (l net.Listener) {
	s.T.Helper()
	s.Must(runtimetest.InNetwork(namespace, func() (err error) {
		l, err = net.Listen("tcp4", address)
		return err
	}))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, page) })}
	s.T.Cleanup(func() { _ = server.Close() })
	go func() { _ = server.Serve(l) }()
	return l
}

func (s *site) listenUDP(namespace, address string) (socket net.PacketConn) {
	s.T.Helper()
	s.Must(runtimetest.InNetwork(namespace, func() (err error) {
		socket, err = net.ListenPacket("udp4", address)
		return err
	}))
	s.T.Cleanup(func() { _ = socket.Close() })
	return socket
}

func (s *site) command(h *lab.Host, script string) *exec.Cmd {
	debian, err := runtimetest.DebianDir()
	s.Must(err)
	cmd := h.Shell("PATH=$PROGRAMS:$PATH\n" + script)
	cmd.Env = append(cmd.Env, "PROGRAMS="+labtest.Programs(s.T), "DEBIAN="+debian, "DIR="+h.Dir, "PEERS="+s.peers,
		"ADDRESS="+h.Address.String(), "NET="+strings.TrimSuffix(s.Network.Addr().String(), ".0"))
	return cmd
}

func (s *site) shellOn(h *lab.Host, script string) string {
	s.T.Helper()
	out, err := sandbox.Output("", s.command(h, script))
	s.Must(err)
	return out
}

func (s *site) shell(script string) string {
	s.T.Helper()
	return s.shellOn(s.subject, script)
}
