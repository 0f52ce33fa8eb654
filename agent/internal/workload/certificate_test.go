package workload

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func certificateSecret(t *testing.T, lifetime time.Duration) string {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(lifetime)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return agenttest.SecretOf("used", strconv.Quote(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}))))
}

func TestStatusFailsAWeekBeforeAHeldCertificateIsNeeded(t *testing.T) {
	const week = 7 * 24 * time.Hour
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		expect := func(want bool, when string) {
			t.Helper()
			status := f.door.FleetStatus()
			got := slices.ContainsFunc(status.Problems, func(p report.Problem) bool { return p.Reason == reasons.CertificateInUseExpires })
			if got != want || status.OK == want {
				t.Errorf("%s, the problems are %+v", when, status.Problems)
			}
		}
		f.install(certificateSecret(t, week+20*time.Minute) + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn + ", wave-soak: Hold"))
		f.door.After(time.Minute)

		f.door.Apply(certificateSecret(t, 52*week))
		f.door.After(10 * time.Minute)
		expect(false, "more than a week before the expiry")

		f.door.After(10 * time.Minute)
		expect(true, "less than a week before the expiry")

		_, err := f.door.Promote(true)
		f.Must(err)
		f.door.After(10 * time.Minute)
		expect(false, "after the promotion")
	})
}
