package trust

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// renewing gives a fleet short certificates and a renewing authority, whose key host-01 has.
func renewing(f *agenttest.Fleet) (dir string) {
	f.T.Helper()
	dir = f.T.TempDir()
	err := f.Authority.Write(dir)
	if err == nil {
		_, _, err = pki.MakeRenewer(dir, pki.RenewerValidity, false, time.Now())
	}
	if err == nil {
		f.Authority, err = pki.ReadAuthority(dir)
	}
	if err != nil {
		f.T.Fatal(err)
	}
	for _, h := range f.Hosts {
		h.CertifyFor(agenttest.ShortLifetime)
	}
	takeRenewKey(f.Hosts[0], dir)
	return dir
}

func takeRenewKey(h *agenttest.FleetHost, dir string) {
	h.T.Helper()
	key, err := os.ReadFile(filepath.Join(dir, pki.FileRenewKey))
	if err == nil {
		err = os.WriteFile(filepath.Join(h.Config.API.PKI, pki.FileRenewKey), key, 0o600)
	}
	if err != nil {
		h.T.Fatal(err)
	}
}

func certificateProblem(h *agenttest.FleetHost) string {
	for _, c := range h.Loop.NodeObject(h.Config.Node.Name).Status.Conditions {
		if c.Type == condition.CertificateProblem.Type {
			return c.Message
		}
	}
	return ""
}

// Hosts run on long after the administrator's certificates have ended, without a restart, and their files stay as they are.
func TestTheFleetRenewsCertificates(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		dir := renewing(f)
		files := map[string]string{}
		for _, h := range f.Hosts {
			files[h.Config.Node.Name] = agenttest.ReadText(t, filepath.Join(h.Config.API.PKI, pki.FileHost)) + agenttest.ReadText(t, filepath.Join(h.Config.API.PKI, pki.FileHostKey))
		}
		time.Sleep(agenttest.ShortLifetime + 10*time.Minute)
		if !f.AllReady() {
			t.Error(f.Report())
		}
		for _, h := range f.Hosts {
			leaf, given := h.Leaf(), h.Trust.Identity().Given()
			if !time.Now().Before(leaf.NotAfter) || !time.Now().After(given.NotAfter) || certificateProblem(h) != "" {
				t.Errorf("%s has a certificate until %s, in place of one until %s; it says %q", h.Config.Node.Name, leaf.NotAfter, given.NotAfter, certificateProblem(h))
			}
			if now := agenttest.ReadText(t, filepath.Join(h.Config.API.PKI, pki.FileHost)) + agenttest.ReadText(t, filepath.Join(h.Config.API.PKI, pki.FileHostKey)); now != files[h.Config.Node.Name] {
				t.Errorf("the files of %s have changed", h.Config.Node.Name)
			}
		}
		// What is written with renewed certificates reaches all, also a host that boots, and one that comes later.
		f.Hosts[1].Apply(agenttest.WebOf("busybox", ""))
		f.Hosts[2].Kill()
		f.Hosts[2].Boot()
		f.Add("late", true)
		f.Within(time.Minute, "web runs everywhere", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(4, 4) }) })

		// The administrator's new certificate wins over the renewed one.
		f.Hosts[1].CertifyFor(2 * time.Hour)
		f.Within(10*time.Second, "it is used", func() bool { return f.Hosts[1].Leaf().Equal(f.Hosts[1].Trust.Identity().Given()) })
		f.Within(time.Minute, "all are ready", f.AllReady)

		// A deleted host gets nothing, and what was renewed does not take it back.
		three := f.Hosts[2]
		if err := f.Hosts[0].Loop.Fleet.DeleteHost("host-03"); err != nil {
			t.Fatal(err)
		}
		before := three.Leaf()
		if err := three.Agent().Certs.RequestRenewal(t.Context(), three.Trust.Identity(), "host-01"); err == nil || !strings.Contains(err.Error(), "was deleted") {
			t.Errorf("a deleted host asks: %v", err)
		}
		time.Sleep(time.Minute)
		r, err := pki.ReadRenewer(dir)
		if err != nil {
			t.Fatal(err)
		}
		stolen, err := r.Renew(before, time.Now()) // by a thief who has the key for that, too
		if err != nil {
			t.Fatal(err)
		}
		for _, cert := range []*x509.Certificate{before, stolen} {
			if _, err := f.Hosts[0].Loop.Fleet.Peers.Caller(cert); err == nil {
				t.Errorf("a deleted host comes back with a certificate from %s", cert.NotBefore)
			}
		}
	})
}

// No certificate is renewed while a host would refuse it; the hosts that wait for it say why.
func TestRenewalWaitsForTrust(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		before := f.Authority.TrustedPEM()
		renewing(f)
		late := f.Hosts[1]
		if err := os.WriteFile(filepath.Join(late.Config.API.PKI, pki.FileCA), before, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Minute)
		for _, h := range f.Hosts {
			if !h.Leaf().Equal(h.Trust.Identity().Given()) {
				t.Errorf("the certificate of %s was renewed", h.Config.Node.Name)
			}
			if text := certificateProblem(h); !strings.Contains(text, "is missing from ca.crt on host-02") {
				t.Errorf("%s says %q", h.Config.Node.Name, text)
			}
		}
		// Users see which authorities hosts trust.
		if node := f.Hosts[0].Loop.NodeObject("host-02"); node.Annotations[pki.AnnotationAuthorities] != node.Annotations[pki.AnnotationCertifiedBy] {
			t.Errorf("it has %v", node.Annotations)
		}
		if err := os.WriteFile(filepath.Join(late.Config.API.PKI, pki.FileCA), f.Authority.TrustedPEM(), 0o600); err != nil {
			t.Fatal(err)
		}
		// One that had ended in the meantime would need a new one by hand.
		f.Hosts[0].CertifyFor(agenttest.ShortLifetime)
		late.CertifyFor(agenttest.ShortLifetime)
		f.Within(agenttest.ShortLifetime, "both are renewed", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return !h.Leaf().Equal(h.Trust.Identity().Given()) && certificateProblem(h) == ""
			})
		})
		if c := agenttest.ConditionOf(f.Hosts[0].Loop.NodeObject("host-02"), corev1.NodeReady); c.Status != corev1.ConditionTrue {
			t.Errorf("%+v", c)
		}
	})
}
