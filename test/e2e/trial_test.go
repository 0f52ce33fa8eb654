//go:build realhost

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// triedDaemon has the last host as its canary. It is not ready while DIR has the file unready-HOST.
const triedDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: NAME
  annotations: {picket.io/waves: kubernetes.io/hostname=host-03, picket.io/on-failure: Rollback, ANNOTATIONS}
spec:
  selector: {matchLabels: {app: NAME}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: true
      hostPID: true
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: ship:TAG
        command: [sh, -c, 'echo $$$$ >>/out/$NODE; BODY']
        readinessProbe: {exec: {command: [sh, -c, 'test -e /started -a ! -e /out/unready-$NODE']}, periodSeconds: 1, timeoutSeconds: 60}
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: out, mountPath: /out}]
      volumes: [{name: out, hostPath: {path: DIR}}]
`

const runsForEver = ": >/started; exec sleep 1d"

func (s *shipper) applyTried(tag, annotations, body string) {
	s.T.Helper()
	text := strings.NewReplacer("NAME", s.name, "DIR", s.dir, "TAG", tag, "ANNOTATIONS", annotations, "BODY", body).Replace(triedDaemon)
	s.Run(s.Hosts[0], text, "apply", "-f", "-")
}

func (s *shipper) isRolledBack() bool {
	return s.get("ds", `{.metadata.annotations.picket\.io/update-failed}`) != ""
}

// Each case ends with the second version on all hosts, and with the same processes on the hosts that are not canaries.
func TestRealTrial(t *testing.T) {
	f := newRealFleet(t, 3, 0, lab.Options{})
	for _, tag := range []string{"first", "second", "third"} {
		f.pushVersion("ship:"+tag, "")
	}
	for name, applyBad := range map[string]func(*shipper){
		"unready-before": (*shipper).failBesideAnUnreadyPod,
		"rare-crashes":   (*shipper).crashLessOftenThanAnUnstablePod,
	} {
		t.Run(name, func(t *testing.T) {
			s := &shipper{realFleet: &realFleet{f.For(t)}, name: name, dir: t.TempDir()}
			for _, tag := range []string{"first", "second"} {
				s.applyTried(tag, "picket.io/wave-soak: 1s", runsForEver)
				s.waitWith("rollout", "status", "ds/"+name)
			}
			before := s.observe(s.Hosts[:2]...)
			applyBad(s)
			s.await("all hosts run the second version", func() bool { return s.allRun(shipment{tag: "second"}) })
			if now := s.observe(s.Hosts[:2]...); !slices.Equal(now, before) {
				s.T.Errorf("the hosts that are not canaries have changed from %q to %q", before, now)
			}
		})
	}
}

func (s *shipper) failBesideAnUnreadyPod() {
	s.Must(os.WriteFile(filepath.Join(s.dir, "unready-host-02"), nil, 0o600))
	s.waitWith("wait", "ds/"+s.name, "--for=jsonpath={.status.numberAvailable}=2")
	s.applyTried("third", `picket.io/wave-soak: 1s, picket.io/max-restarts: "2"`, "exit 78")
	s.await("the rollback", s.isRolledBack)
}

// The full size has the default limit, and takes more than half an hour.
func (s *shipper) crashLessOftenThanAnUnstablePod() {
	limit, uptime := longtest.Size(`, picket.io/max-restarts: "0"`, ""), longtest.Size("5", "320")
	s.applyTried("third", "picket.io/wave-soak: 10m"+limit, ": >/started; sleep "+uptime+"; exit 1")
	began := time.Now()
	labtest.Eventually(s.T, longtest.Size(shipTimeout, 40*time.Minute), "the rollback", func() error {
		if !s.isRolledBack() {
			return os.ErrNotExist
		}
		return nil
	})
	s.T.Logf("rolled back after %s", time.Since(began).Round(time.Second))
}
