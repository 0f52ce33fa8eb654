package agent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
)

func TestUnprotectedSecretFromAFile(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.file("/m/web.yaml", webOf("busybox", ""))
		h.file("/m/login.yaml", loginOf)
		h.file("/m/again.yaml", loginOf) // writes nothing
		f.raise()
		h.file("/m/other.yaml", otherLogin)
		if got := h.eventsOf("SecretUnprotected"); len(got) != 1 || !strings.Contains(got[0], "/m/login.yaml: wrote secret/default/login") || !strings.Contains(got[0], "picket finish-upgrade") {
			t.Errorf("the warnings are %q", got)
		}
	})
}

func TestUnprotectedSecretOfAHostThatJoins(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.prepare("host-02", true)
		certify(t, h.cfg, nil)
		h.testHost.boot()
		h.apply(loginOf)
		h.stop()
		h.certify(true)
		f.hosts = append(f.hosts, h)
		h.boot()
		f.within(2*time.Minute, "it warns", func() bool { return len(h.eventsOf("SecretUnprotected")) == 1 })
	})
}

func TestUnprotectedSecretFromABackup(t *testing.T) {
	withFleet(t, 0, func(t *testing.T, f *testFleet) {
		h, root := f.add("host-01", true), f.caller(pki.User{Name: "root", Role: pki.Admin})
		h.apply(loginOf)
		file, err := (&backend{loop: h.loop}).Backup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		restoreWarns := func() bool {
			body, _ := json.Marshal(file.Objects)
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, fmt.Sprintf("https://%s:9746/picket.io/v1/backup", h.machine.Addr()), bytes.NewReader(body))
			res, err := root.http.Do(r)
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
				f.raise()
			}
			if err := h.delete(objects.ResourceSecrets, "default", "login"); err != nil {
				t.Fatal(err)
			}
			if restoreWarns() == protected {
				t.Errorf("protected is %t, and the warning does not fit", protected)
			}
		}
	})
}
