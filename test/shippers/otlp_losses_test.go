//go:build ansible

package shippers

import (
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	logs "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const (
	memoryLimitMiB = 300 // of the recipe
	otlpPrograms   = "otelcol-contrib|journalctl"
)

// gateway stands before the backend. It decodes each request with Google's protobuf library, which refuses text that is not UTF-8.
type gateway struct {
	backend *httputil.ReverseProxy // answers 502 while the backend is down
	rule    atomic.Pointer[rule]
}

// rule returns the status code with which a gateway refuses an uncompressed request, or 0.
type rule func(request []byte) int

func always(status int) rule {
	return func([]byte) int { return status }
}

func answerAfter(delay time.Duration) rule {
	return func([]byte) int {
		time.Sleep(delay)
		return 0
	}
}

func (g *gateway) refuse(r rule) { g.rule.Store(&r) }

func (g *gateway) accept() { g.refuse(always(0)) }

func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var compressed bytes.Buffer
	request, err := readLogs(io.TeeReader(r.Body, &compressed))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	status := (*g.rule.Load())(request)
	if status != 0 {
		w.WriteHeader(status)
		return
	}

	r.Body = io.NopCloser(&compressed)
	g.backend.ServeHTTP(w, r)
}

func readLogs(compressed io.Reader) ([]byte, error) {
	reader, err := gzip.NewReader(compressed)
	if err != nil {
		return nil, err
	}
	encoded, err := io.ReadAll(reader)
	if err != nil {
		return nil, err
	}
	return encoded, proto.Unmarshal(encoded, &logs.LogsData{})
}

// startGateway listens on port 4320.
func (f *fleet) startGateway() *gateway {
	f.t.Helper()
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM([]byte(f.read("backend.crt")))
	g := &gateway{backend: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: labtest.ControllerAddress + ":4318"})}
	g.backend.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authorities}}
	g.backend.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	g.accept()

	listener, err := net.Listen("tcp", labtest.ControllerAddress+":4320")
	f.must(err)
	go func() { _ = http.ServeTLS(listener, g, f.path("backend.crt"), f.path("backend.key")) }() // until the process ends
	return g
}

func otlpScene(f *fleet) (*scene, *gateway) {
	f.t.Helper()
	of := otlp(f)
	g := f.startGateway()
	s := newScene(f, of, f.replace(f.manifest(of), ":4318", ":4320"))
	s.readsFiles = true
	return s, g
}

func TestOTLPShipperLosesNothing(t *testing.T) {
	ofFiles := []situation{
		{"copytruncate leaves a hole of 200 MB", func(s *scene) {
			const size = "200000000"
			s.host.Run("truncate --size=0 " + logFile + " && " + s.numbered(100) + " | dd of=" + logFile + " oflag=seek_bytes seek=" + size)
		}},
		{"a file has a line of 100 MB", (*scene).logLongLine},
	}
	onHost(t, func(f *fleet) {
		s, _ := otlpScene(f)
		s.playWithin(memoryLimitMiB, otlpPrograms, slices.Concat(lossless, ofFiles))
		s.play([]situation{replacements})
	})
}

// The shipper holds a batch in memory until the backend has answered. Batches of long lines must stay within the recipe's memory limit.
func TestOTLPShipperWithLongLinesAndABadBackend(t *testing.T) {
	onHost(t, func(f *fleet) {
		s, g := otlpScene(f)
		logDuring := func(trouble rule) func(*scene) {
			return func(s *scene) {
				g.refuse(trouble)
				s.logLongLine()
				time.Sleep(15 * time.Second) // the length of the trouble, in which the real collector fills its consumers
				g.accept()
			}
		}
		s.playWithin(memoryLimitMiB, otlpPrograms, []situation{
			{"the backend is slow", logDuring(answerAfter(4 * time.Second))},
			{"the backend is down", logDuring(always(http.StatusBadGateway))},
			{"the backend refuses the password", logDuring(always(http.StatusUnauthorized))},
		})
	})
}

// logLongLine creates a new file, which has a line of 100 MB before its numbered lines.
func (s *scene) logLongLine() {
	s.host.Run("{ head --bytes=75000000 /dev/urandom | base64 --wrap=0 && echo; } >blob")
	s.host.Run(s.numbered(100) + " >>blob && mv blob /var/log/blob.log")
}

func TestOTLPShipperAlerts(t *testing.T) {
	onHost(t, func(f *fleet) {
		s, g := otlpScene(f)
		s.startAlerts()
		s.play([]situation{
			{"the backend refuses a record", func(s *scene) {
				began := time.Now()
				g.refuse(poisonRule(http.StatusBadRequest))
				s.host.Run("echo poison | logger")
				s.expectAlert("PicketLogsRefused", began)
			}},
			{"a restart with a full queue", restartWithFullQueue},
			{"the queue's file is damaged", damageQueue},
			{"the queue outgrows a full disk", outgrowDisk},
		})
		s.expectMetricsOfRules("otelcol_")
	})
}

func restartWithFullQueue(s *scene) {
	const perReceiver = 200 // two batches
	began := time.Now()
	s.stopBackend()
	s.host.Run(s.numbered(101_000) + " >>" + logFile)
	s.logFor(10*time.Second, 100)
	s.expectAlert("PicketLogQueueFull", began)
	s.expectAlert("PicketLogsNotDelivered", began)

	s.host.Run("picket delete pod --selector=app=" + s.name)
	s.stopBackend = s.startBackend()
	lines := s.logged
	s.acceptLoss()
	s.expectLines(s.shipper, lines, 2*perReceiver)
}

// outgrowDisk logs few records, which together exceed the queue's reserve.
func outgrowDisk(s *scene) {
	s.expectSamples(`absent(ALERTS{alertname="PicketLogQueueFull"})`)
	began := time.Now()
	s.stopBackend()
	free := s.fillDisk()
	s.host.Run("head --bytes=20000000 /dev/urandom | base64 --wrap=10000 >>" + logFile)
	s.log(100)
	s.expectAlert("PicketLogQueueFull", began)

	free()
	s.stopBackend = s.startBackend()
	s.acceptLoss()
}

// damageQueue overwrites all pages of the file but its two headers, as a power failure can.
func damageQueue(s *scene) {
	began := time.Now()
	s.host.Run("pkill -STOP otelcol && file=" + s.stateDir() + "/current/exporter_otlp_http__logs && " +
		"dd if=/dev/zero of=$file bs=4096 seek=2 count=$(($(stat --format=%s $file) / 4096 - 2)) conv=notrunc && pkill -KILL otelcol")
	s.log(100)
	s.expectAlert("PicketLogsNotRead", began)

	remedy, err := recipes.Block(alertsPage, "rm /var/lib/logs-otlp")
	s.must(err)
	s.host.Run("set -e\n" + remedy)
}
