package agenttest

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
)

const (
	LoginValue = "open-sesame"
	LoginOf    = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: " + LoginValue + "}}"
	OtherLogin = "{apiVersion: v1, kind: Secret, metadata: {name: other}, stringData: {password: abracadabra}}"
)

// WebWithLogin is the DaemonSet web with the Secret login in its environment, on hosts that match.
func WebWithLogin(image, selector string) string {
	text := WebOf(image, "nodeSelector: {"+selector+"}")
	return strings.Replace(text, "{name: web, image:", "{name: web, envFrom: [{secretRef: {name: login}}], image:", 1)
}

// WithPlainHosts runs a fleet of two doors and two plain hosts.
func WithPlainHosts(t *testing.T, f func(t *testing.T, f *Fleet)) {
	t.Helper()
	WithFleet(t, 2, func(t *testing.T, fleet *Fleet) {
		fleet.Add("host-03", false)
		fleet.Add("host-04", false)
		fleet.Within(time.Minute, "all are ready", fleet.AllReady)
		f(t, fleet)
	})
}

// FinishUpgrade finishes an upgrade, and waits until all running hosts have the new level.
func (f *Fleet) FinishUpgrade() {
	f.T.Helper()
	if _, err := f.Hosts[0].RaiseLevel(); err != nil {
		f.T.Fatal(err)
	}
	f.Within(time.Minute, "all know it", func() bool {
		return f.Everywhere(func(h *FleetHost) bool { return h.Levels().Level == f.Hosts[0].Levels().Level })
	})
}

// DiskHolds reports whether a text is in a file of a host's data directory.
func (h *Host) DiskHolds(text string) (found bool) {
	h.T.Helper()
	err := filepath.WalkDir(h.Config.DataDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, []byte(text))
		return err
	})
	if err != nil {
		h.T.Fatal(err)
	}
	return found
}

func (h *FleetHost) HasSecret(name string) bool {
	_, ok := h.Loop.Cache.Get(objects.ResourceSecrets, "default", name)
	return ok
}
