//go:build realhost

package host

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/picketd/picket/runtime/runtimetest"
)

// What every host has to do for an ordinary pod: its image comes from a registry, it has an address of the built-in network, a subPath
// shows it one directory of a volume, and names are looked up where the host looks them up.
func TestRealOrdinaryPod(t *testing.T) {
	if !inMachine(t) {
		return
	}
	serveName(t, "db.lan.", "192.0.2.7")
	if err := os.WriteFile("/etc/resolv.conf", []byte("nameserver "+runtimetest.MachineAddress+"\nsearch lan\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	h := newRealHost(t)
	h.start()
	kubectl := h.kubectl()
	kubectl.Run(`{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: ordinary}, spec: {selector: {matchLabels: {app: ordinary}},
  template: {metadata: {labels: {app: ordinary}}, spec: {terminationGracePeriodSeconds: 0, volumes: [{name: data, emptyDir: {}}],
    initContainers: [{name: fill, image: "busybox:1", command: [sh, -c, "mkdir /data/one && echo kept >/data/one/file"],
      volumeMounts: [{name: data, mountPath: /data}]}],
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "cat /sub/file; nslookup db; echo end; sleep 1000000"],
      volumeMounts: [{name: data, mountPath: /sub, subPath: one}]}]}}}}`, "apply", "-f", "-")
	kubectl.Run("", "rollout", "status", "ds/ordinary", "--timeout=60s")
	var log string
	h.eventually("the pod has said all", func() bool {
		log = kubectl.Run("", "logs", "ds/ordinary", "-c", "c")
		return strings.HasSuffix(log, "end\n")
	})
	if !strings.HasPrefix(log, "kept\n") || !strings.Contains(log, "192.0.2.7") {
		t.Errorf("it said %q", log)
	}
	ip := kubectl.Run("", "get", "pods", "-o", "jsonpath={.items[0].status.podIP}")
	if !strings.HasPrefix(ip, strings.TrimSuffix(h.cfg.Runtime.PodCIDR, "0/24")) {
		t.Errorf("the pod's address is %q", ip)
	}
}

// serveName is the machine's name server, which knows one name.
func serveName(t *testing.T, name, address string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", runtimetest.MachineAddress+":53")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		answer := new(dns.Msg).SetReply(question)
		switch q := question.Question[0]; {
		case q.Name != name:
			answer.Rcode = dns.RcodeNameError
		case q.Qtype == dns.TypeA:
			answer.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 1}, A: net.ParseIP(address)}}
		}
		_ = w.WriteMsg(answer) // who asked asks again
	})}
	go func() { _ = server.ActivateAndServe() }()
	t.Cleanup(func() { _ = server.Shutdown() })
}
