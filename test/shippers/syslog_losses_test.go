//go:build ansible

package shippers

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
)

func syslogScene(f *fleet) *scene {
	f.t.Helper()
	if syslogImage == "" {
		f.t.Fatal("this test needs the recipe's version of syslog-ng: set PICKET_SYSLOG_NG=$(scripts/syslog-ng-image)")
	}
	of := syslog(f)
	return newScene(f, of, f.manifest(of))
}

func TestSyslogShipperLosesNothing(t *testing.T) {
	onHost(t, func(f *fleet) {
		s := syslogScene(f)
		s.playWithin(128, "syslog-ng", lossless)
		s.play([]situation{replacements, {"the file of the position is damaged", func(s *scene) {
			s.host.Run("pkill -STOP syslog-ng && shred --iterations=1 " + s.stateDir() + "/syslog-ng.persist && pkill -KILL syslog-ng")
		}}})
	})
}

// The server refuses before it has read a line, so the shipper can know that nothing has arrived.
func TestSyslogShipperDeliversAfterRefusals(t *testing.T) {
	onHost(t, func(f *fleet) {
		s := syslogScene(f)
		reset := func(connection *net.TCPConn) {
			_ = connection.SetLinger(0) // fails only if the client has closed it
		}
		config := s.serverTLS()
		config.ClientAuth = tls.RequireAndVerifyClientCert
		rejectCertificate := func(connection *net.TCPConn) {
			_ = tls.Server(connection, config).Handshake() // fails, because the authority is unknown
		}

		s.play([]situation{
			{"the server resets connections", func(s *scene) { s.refuseConnections(reset) }},
			{"the server rejects the certificate", func(s *scene) { s.refuseConnections(rejectCertificate) }},
			outage,
		})
	})
}

// refuseConnections takes the server's place for a while, during which the pod is replaced.
func (s *scene) refuseConnections(refuse func(*net.TCPConn)) {
	s.t.Helper()
	s.stopBackend()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(labtest.ControllerAddress), Port: 6514})
	s.must(err)
	var refused atomic.Int64
	go func() {
		for {
			connection, err := listener.AcceptTCP()
			if err != nil {
				return
			}
			refuse(connection)
			connection.Close()
			refused.Add(1)
		}
	}()

	s.logFor(10*time.Second, 10)
	s.host.Run("picket delete pods --all")
	s.logFor(10*time.Second, 10)
	if refused.Load() == 0 {
		s.t.Error("the shipper has not connected")
	}

	s.must(listener.Close())
	s.stopBackend = s.startBackend()
}

func (s *scene) serverTLS() *tls.Config {
	s.t.Helper()
	certificate, err := tls.LoadX509KeyPair(s.path("server.crt"), s.path("server.key"))
	s.must(err)
	return &tls.Config{Certificates: []tls.Certificate{certificate}}
}

func TestSyslogShipperAlerts(t *testing.T) {
	onHost(t, func(f *fleet) {
		s := syslogScene(f)
		s.startAlerts()
		s.play([]situation{
			{"the server refuses", func(s *scene) {
				began := time.Now()
				s.stopBackend()
				stop := s.discardAndClose()
				s.logFor(8*time.Second, 50)
				stop()
				s.stopBackend = s.startBackend()
				s.acceptLoss()
				s.expectAlert("PicketLogsRefused", began)
			}},
			{"a rotation and a restart with a full queue", func(s *scene) {
				began := time.Now()
				s.stopBackend()
				s.log(5000)
				s.host.Run("journalctl --rotate")
				s.log(100)
				s.expectAlert("PicketLogsNotDelivered", began)

				s.host.Run("picket delete pod --selector=app=" + s.name)
				s.stopBackend = s.startBackend()
			}},
		})
		s.expectMetricsOfRules("syslogng_")
	})
}

// discardAndClose takes the server's place. It closes each connection after its first lines, as a proxy without a backend does.
func (s *scene) discardAndClose() (stop func()) {
	s.t.Helper()
	listener, err := tls.Listen("tcp", labtest.ControllerAddress+":6514", s.serverTLS())
	s.must(err)
	var discarded atomic.Int64
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			count, _ := io.CopyN(io.Discard, connection, 1) // any result ends the connection
			discarded.Add(count)
			connection.Close()
		}
	}()
	return func() {
		s.eventually("the shipper sends to the proxy", func() error {
			if discarded.Load() == 0 {
				return errors.New("nothing has arrived")
			}
			return nil
		})
		s.must(listener.Close())
	}
}
