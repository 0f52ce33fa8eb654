//go:build ansible

package shippers

import (
	"crypto/tls"
	"errors"
	"io"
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
	certificate, err := tls.LoadX509KeyPair(s.path("server.crt"), s.path("server.key"))
	s.must(err)
	listener, err := tls.Listen("tcp", labtest.ControllerAddress+":6514", &tls.Config{Certificates: []tls.Certificate{certificate}})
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
