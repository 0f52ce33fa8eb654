package store

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/wiring"
	"github.com/picketd/picket/cluster/pki"
)

func TestUnprotectedSecretFromAFile(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.File("/m/web.yaml", agenttest.WebOf("busybox", ""))
		h.File("/m/login.yaml", agenttest.LoginOf)
		h.File("/m/again.yaml", agenttest.LoginOf) // writes nothing
		h.File("/m/other.yaml", agenttest.OtherLogin)
		if got := h.EventsOf("SecretUnprotected"); len(got) != 1 || !strings.Contains(got[0], "/m/login.yaml: wrote secret/default/login") || !strings.Contains(got[0], "picket finish-upgrade") {
			t.Errorf("the warnings are %q", got)
		}
	})
}

func TestUnprotectedSecretOfAHostThatJoins(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Prepare("host-02", true)
		agenttest.Certify(t, h.Config, nil)
		h.Host.Boot()
		h.Apply(agenttest.LoginOf)
		h.Stop()
		h.Certify(true)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		f.Within(2*time.Minute, "it warns", func() bool { return len(h.EventsOf("SecretUnprotected")) == 1 })
	})
}

func TestUnprotectedSecretFromABackup(t *testing.T) {
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		h, root := f.Add("host-01", true), f.Caller(pki.User{Name: "root", Role: pki.Admin})
		h.Apply(agenttest.LoginOf)
		file, err := (&wiring.Backend{Loop: h.Loop}).Backup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		restoreWarns := func() bool {
			body, _ := json.Marshal(file.Objects)
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, fmt.Sprintf("https://%s:9746/picket.io/v1/backup", h.Machine.Addr()), bytes.NewReader(body))
			res, err := root.HTTP.Do(r)
			if err != nil || res.StatusCode != http.StatusOK {
				t.Fatalf("%v, %v", res, err)
			}
			defer res.Body.Close()
			return strings.Contains(res.Header.Get("Warning"), "picket finish-upgrade")
		}
		if restoreWarns() {
			t.Error("a restore that writes nothing warns")
		}
		for _, protected := range []bool{false, true} {
			if protected {
			}
			if err := h.Delete(objects.ResourceSecrets, "default", "login"); err != nil {
				t.Fatal(err)
			}
			if restoreWarns() == protected {
				t.Errorf("protected is %t, and the warning does not fit", protected)
			}
		}
	})
}
