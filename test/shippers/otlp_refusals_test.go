//go:build ansible

package shippers

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
)

const notice = "logs-otlp: the backend has refused a record"

// poisonRule refuses each request that has the word "poison".
func poisonRule(status int) rule {
	return func(request []byte) int {
		if bytes.Contains(request, []byte("poison")) {
			return status
		}
		return 0
	}
}

func TestOTLPShipperDeliversAfterRefusals(t *testing.T) {
	onHost(t, func(f *fleet) {
		s, g := otlpScene(f)
		refusal := func(name string, r rule) situation {
			return situation{name, func(s *scene) {
				g.refuse(r)
				s.logFor(10*time.Second, 50)
				g.accept()
			}}
		}
		var requests atomic.Int64
		mostRequests := func([]byte) int {
			if requests.Add(1)%4 == 0 {
				return 0
			}
			return http.StatusInternalServerError
		}
		allButNotices := func(request []byte) int {
			if bytes.Contains(request, []byte(notice)) {
				return 0
			}
			return http.StatusTooManyRequests
		}

		s.play([]situation{
			refusal("500", always(http.StatusInternalServerError)),
			refusal("404", always(http.StatusNotFound)),
			refusal("401", always(http.StatusUnauthorized)),
			refusal("400", always(http.StatusBadRequest)),
			refusal("500 for three of four requests", mostRequests),
			refusal("429 for all but the smallest requests", allButNotices),
			{"the pod is replaced during a refusal", func(s *scene) {
				g.refuse(always(http.StatusUnauthorized))
				s.logFor(5*time.Second, 100)
				s.host.Run("picket delete pods --all")
				s.logFor(5*time.Second, 100)
				g.accept()
			}},
			outage,
			poisoning(g, http.StatusBadRequest, 600), // more batches than the queue of refused records holds
			poisoning(g, http.StatusRequestEntityTooLarge, 20),
			poisoning(g, http.StatusInternalServerError, 20),
		})
	})
}

// poisoning logs records that the backend always refuses. The other lines of their batches must arrive.
func poisoning(g *gateway, status, count int) situation {
	return situation{fmt.Sprintf("%d records always get %d", count, status), func(s *scene) {
		g.refuse(poisonRule(status))
		before := strings.Count(s.received(), notice)
		began := time.Now()

		s.host.Run(s.numbered(count) + " | sed 'i poison' | logger")
		s.expectLogged(0)

		s.t.Logf("that took %s", time.Since(began).Round(time.Second))
		if notices := strings.Count(s.received(), notice) - before; notices < count {
			s.t.Errorf("the backend has %d notices, want at least %d", notices, count)
		}
		s.expectReceived(s.shipper, notice+` .*journal\.cursor=s=`)
	}}
}

// The queue of the recipe of 1.4.0 has lines that no file has any longer. They outlast an update and a reboot during an outage.
func TestOTLPShipperKeepsTheQueueOfARelease(t *testing.T) {
	released := labtest.Output(t, ".", "git", "show", "e12775ba:configs/examples/host/logs-otlp.yaml")
	onHost(t, func(f *fleet) {
		of := otlp(f)
		g := f.startGateway()
		s := &scene{fleet: f, shipper: of, host: f.door(), stopBackend: of.startBackend()} // its state is on the disk
		deploy := func(manifest, flags string) {
			f.withFile(f.replace(manifest, ":4318", ":4320"), "picket apply -f FILE "+flags)
		}
		queue := func() {
			s.host.Run(s.numbered(1000) + " >>" + logFile)
			s.host.Eventually("grep -qs '" + s.logged[len(s.logged)-1] + "' " + s.stateDir() + "/current/exporter_*")
			s.host.Run("truncate --size=0 " + logFile)
		}

		deploy(f.configure(released, of), "--wait")
		g.refuse(always(http.StatusServiceUnavailable))
		queue()

		// Without a rollback, the new recipe must deliver the queue.
		deploy(f.replace(f.manifest(of), "    picket.io/protect:", "    picket.io/on-failure: Halt\n    picket.io/protect:"), "")
		s.host.Eventually("picket logs ds/logs-otlp | grep -q otlp_http/backend")
		g.refuse(always(http.StatusInternalServerError))
		queue()

		s.host.Run("touch /run/before-reboot && systemd-run --on-active=1 systemctl reboot")
		s.host.Eventually("test ! -e /run/before-reboot && picket logs ds/logs-otlp | grep -q 'Status Code 500'")
		g.accept()
		s.expectLogged(0)
		s.host.Eventually("picket wait --for=condition=Ready pods --all")
	})
}
