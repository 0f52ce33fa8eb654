//go:build realhost

package e2e

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/template"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/miekg/dns"
	"golang.org/x/crypto/bcrypt"
	"k8s.io/client-go/util/cert"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/scripts/lab"
)

// These texts mark the data of an input.
const fromFile, fromNetwork = "fromfile", "fromnetwork"

// Each case has an address of each network. Its daemon runs on the canary. Its clients and servers run on the door, because picketd does
// not count what a pod sends to its own host.
const daemonNetwork, backendNetwork = "198.18.1.", "198.18.2."

// addNetwork makes all addresses of a network local to a host, and reachable from the other host.
func addNetwork(network string, owner, other *lab.Host) error {
	return errors.Join(
		owner.Run("ip", "route", "add", "local", network+"0/24", "dev", "lo"),
		other.Run("ip", "route", "add", network+"0/24", "via", owner.Address.String()))
}

// daemonBackend has the files, the clients and the servers of one daemon, and records what the daemon delivers.
type daemonBackend struct {
	t                 *testing.T
	host, remote      *lab.Host
	daemon            *comparedDaemon
	ip, remoteIP, dir string

	servers    []io.Closer
	down, idle atomic.Bool
	current    atomic.Pointer[daemonSettings]
	delivered  sync.Map // the last time of each marker
}

func newDaemonBackend(t *testing.T, host, remote *lab.Host, daemon *comparedDaemon, number int) *daemonBackend {
	dir := filepath.Join(host.Dir, fmt.Sprint("case-", number)) // it outlives the pod, and is short enough for a socket
	b := &daemonBackend{t: t, host: host, remote: remote, daemon: daemon, dir: dir}
	b.ip, b.remoteIP = fmt.Sprint(daemonNetwork, number+1), fmt.Sprint(backendNetwork, number+1)
	b.must(os.MkdirAll(filepath.Join(dir, "input"), 0o755))
	b.appendFile("input/lines", "")
	b.appendFile("input/values.prom", fromFile+" 1\n")
	b.appendFile("input/hosts", "127.0.0.2 "+fromFile+".test\n")
	b.appendFile("keys", "1 SHA1 a-key-that-the-server-lacks\n")
	target := b.listen(host, func() (io.Closer, error) { return startHTTP(b.address(targetPort), serveTarget) })
	t.Cleanup(func() { target.Close() })
	t.Cleanup(b.stop)
	b.start()
	return b
}

func (b *daemonBackend) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *daemonBackend) address(port int) string { return net.JoinHostPort(b.ip, fmt.Sprint(port)) }

func (b *daemonBackend) remoteAddress(port int) string {
	return net.JoinHostPort(b.remoteIP, fmt.Sprint(port))
}

// listen starts a server on a host.
func (b *daemonBackend) listen(h *lab.Host, start func() (io.Closer, error)) (server io.Closer) {
	b.must(h.Inside(func() (err error) {
		server, err = start()
		return err
	}))
	return server
}

func (b *daemonBackend) appendFile(name, text string) {
	file, err := os.OpenFile(filepath.Join(b.dir, name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err == nil {
		defer file.Close()
		_, err = file.WriteString(text)
	}
	if err != nil {
		b.t.Error(err)
	}
}

// changeNamed returns a change from settings that work.
func (b *daemonBackend) changeNamed(name string) silentChange {
	s := daemonSettings{
		IP: b.ip, Dir: b.dir, Host: b.remoteIP, Password: backendPassword, Path: "input",
		Port: backendPort, Listen: listenPort, inputPort: listenPort, Interval: b.daemon.interval, Copies: 1,
	}
	change := silentChange{old: s, new: s}
	for kind := range strings.SplitSeq(name, "+") {
		changeKinds[kind](&change)
	}
	return change
}

// Target is for templates.
func (s daemonSettings) Target() string { return net.JoinHostPort(s.IP, fmt.Sprint(targetPort)) }

// PasswordHash is for templates.
func (s daemonSettings) PasswordHash() (string, error) {
	hash, err := bcrypt.GenerateFromPassword([]byte(s.Password), bcrypt.MinCost)
	return string(hash), err
}

// configure writes the files of a version of the daemon, and returns its command.
func (b *daemonBackend) configure(version string, s daemonSettings) []string {
	s.Config = filepath.Join(b.dir, version)
	render := func(text string) string {
		var out strings.Builder
		b.must(template.Must(template.New("").Parse(text)).Execute(&out, s))
		return out.String()
	}
	b.must(os.WriteFile(s.Config, []byte(render(b.daemon.config)), 0o600))
	if s.TLS {
		certificate, key, err := cert.GenerateSelfSignedCertKey(b.ip, nil, nil)
		b.must(err)
		b.appendFile("tls.pem", string(certificate)+string(key))
	}
	b.current.Store(&s)
	command := strings.Fields(b.daemon.files[0] + " " + render(b.daemon.command))
	if s.Line == "" {
		return command
	}
	return append([]string{"sh", "-c", `while sleep 10; do echo "$0"; done & exec "$@"`, s.Line}, command...)
}

func (b *daemonBackend) start() {
	b.down.Store(false)
	if b.daemon.serve == nil {
		return
	}
	for _, port := range []int{backendPort, movedBackendPort} {
		b.servers = append(b.servers, b.listen(b.remote, func() (io.Closer, error) { return b.daemon.serve(b, b.remoteAddress(port)) }))
	}
	b.servers = append(b.servers, b.listen(b.remote, func() (io.Closer, error) { return b.serveDatagrams(b.remoteAddress(udpBackendPort)) }))
}

func (b *daemonBackend) stop() {
	b.down.Store(true)
	for _, server := range b.servers {
		server.Close()
	}
	b.servers = nil
}

func (b *daemonBackend) outage(length time.Duration) {
	b.stop()
	time.Sleep(length)
	b.start()
}

func (b *daemonBackend) receive(data string) {
	for _, marker := range b.daemon.markers {
		if strings.Contains(data, marker) {
			b.delivered.Store(marker, time.Now())
		}
	}
}

// hasWorkedSince reports whether data of each input has arrived after a time.
func (b *daemonBackend) hasWorkedSince(since time.Time) bool {
	for _, marker := range b.daemon.markers {
		if last, ok := b.delivered.Load(marker); !ok || last.(time.Time).Before(since) {
			return false
		}
	}
	return true
}

// startFeeding runs the daemon's client until the test ends. Bursts follow random pauses of 5 to 90 seconds.
func (b *daemonBackend) startFeeding(bursts bool, seed uint64) {
	if b.daemon.feed == nil {
		return
	}
	var feeding sync.WaitGroup
	b.t.Cleanup(feeding.Wait)
	feeding.Go(func() {
		random := rand.New(rand.NewPCG(seed, 0))
		for pause := 5 * time.Second; chans.Sleep(b.t.Context(), pause); {
			s := b.current.Load()
			if !b.idle.Load() {
				b.daemon.feed(b, s.inputPort, pause)
			}
			pause = s.Interval
			if bursts {
				pause = time.Duration(5+random.IntN(86)) * time.Second
			}
		}
	})
}

func inputLines(marker string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "<14>app: request %d was served in 12 ms, source=%s parity=%d\n", i, marker, i%2)
	}
	return text.String()
}

// feedLines gives each of the two inputs two lines for every three seconds of the pause.
func (b *daemonBackend) feedLines(port int, pause time.Duration) {
	n := 2 * int(pause/(3*time.Second))
	b.appendFile("input/lines", inputLines(fromFile, n))
	conn, err := b.remote.Dial(b.t.Context(), "udp", b.address(port))
	if err != nil {
		return
	}
	defer conn.Close()
	for line := range strings.Lines(inputLines(fromNetwork, n)) {
		_, _ = io.WriteString(conn, line) // the daemon may not listen
	}
}

func (b *daemonBackend) feedScrape(port int, _ time.Duration) {
	if b.down.Load() {
		return
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: b.remote.Dial, DisableKeepAlives: true}}
	if text, err := fetch(client, "http://daemon:"+backendPassword+"@"+b.address(port)+"/metrics"); err == nil {
		b.receive(string(text))
	}
}

func (b *daemonBackend) feedQueries(port int, _ time.Duration) {
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return b.remote.Dial(ctx, "udp", b.address(port))
	}}
	ctx, cancel := context.WithTimeout(b.t.Context(), 3*time.Second)
	defer cancel()
	for _, name := range b.daemon.markers {
		if _, err := resolver.LookupIP(ctx, "ip4", name+".test."); err == nil {
			b.receive(name)
		}
	}
}

func (b *daemonBackend) serveLines(address string) (io.Closer, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	go serveConnections(listener, func(conn net.Conn) {
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			b.receive(lines.Text())
		}
	})
	return listener, nil
}

func (b *daemonBackend) serveDatagrams(address string) (io.Closer, error) {
	return startUDP(address, func(request []byte) []byte {
		b.receive(string(request))
		return nil
	})
}

func (b *daemonBackend) serveWrites(address string) (io.Closer, error) {
	return startHTTP(address, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err == nil && r.Header.Get("Content-Encoding") == "snappy" {
			body, err = snappy.Decode(nil, body)
		}
		if _, password, _ := r.BasicAuth(); password != backendPassword {
			w.Header().Set("WWW-Authenticate", `Basic realm="backend"`)
			w.WriteHeader(http.StatusUnauthorized)
		} else if err == nil {
			b.receive(string(body))
		}
	})
}

// serveTarget serves 500 series, about as many as node-exporter has on a small host.
func serveTarget(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/input" {
		http.NotFound(w, r)
		return
	}
	for i := range 500 {
		fmt.Fprintf(w, "value{source=%q,number=\"%d\",parity=\"%d\"} %d\n", fromNetwork, i, i%2, i)
	}
}

// serveDNS has an address for one name, which must not be cached.
func (b *daemonBackend) serveDNS(address string) (io.Closer, error) {
	return startUDP(address, func(request []byte) []byte {
		var query, reply dns.Msg
		if query.Unpack(request) != nil || len(query.Question) != 1 {
			return nil
		}
		reply.SetReply(&query).RecursionAvailable = true
		if name := query.Question[0].Name; strings.EqualFold(name, fromNetwork+".test.") {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 2)}}
		}
		packed, _ := reply.Pack()
		return packed
	})
}

// serveNTP answers requests without authentication, as RFC 5905 describes.
func (b *daemonBackend) serveNTP(address string) (io.Closer, error) {
	const size, unixEpoch = 48, 2208988800
	const reference, origin, received, transmitted = 16, 24, 32, 40 // the offsets of the times
	return startUDP(address, func(request []byte) []byte {
		if len(request) != size {
			return nil
		}
		b.receive(fromNetwork)
		reply, now := make([]byte, size), time.Now()
		copy(reply, []byte{4<<3 | 4, 1, request[2], 256 - 20}) // version and mode, stratum, poll and precision
		copy(reply[origin:], request[transmitted:])
		for _, offset := range []int{reference, received, transmitted} {
			binary.BigEndian.PutUint64(reply[offset:], uint64(now.Unix()+unixEpoch)<<32|uint64(now.Nanosecond())<<32/1e9)
		}
		return reply
	})
}

func startHTTP(address string, handler http.HandlerFunc) (io.Closer, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	return server, nil
}

// startUDP sends the answer to each request, unless it is nil.
func startUDP(address string, answer func(request []byte) []byte) (io.Closer, error) {
	conn, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, err
	}
	go func() {
		for request := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(request)
			if err != nil {
				return
			}
			if reply := answer(request[:n]); reply != nil {
				_, _ = conn.WriteTo(reply, from)
			}
		}
	}()
	return conn, nil
}
