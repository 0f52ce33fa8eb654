package agent

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// short is the validity of certificates that are due in a quarter of an hour: they are valid since an hour ago.
const short = 30 * time.Minute

// renewing gives a fleet short certificates and a renewing authority, whose key host-01 has.
func (f *testFleet) renewing() (dir string) {
	f.t.Helper()
	dir = f.t.TempDir()
	err := f.authority.Write(dir)
	if err == nil {
		_, _, err = pki.MakeRenewer(dir, pki.RenewerValidity, false, time.Now())
	}
	if err == nil {
		f.authority, err = pki.ReadAuthority(dir)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	for _, h := range f.hosts {
		h.certifyFor(short)
	}
	f.hosts[0].takeRenewKey(dir)
	return dir
}

func (h *fleetHost) takeRenewKey(dir string) {
	h.t.Helper()
	key, err := os.ReadFile(filepath.Join(dir, pki.FileRenewKey))
	if err == nil {
		err = os.WriteFile(filepath.Join(h.cfg.API.PKI, pki.FileRenewKey), key, 0o600)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *fleetHost) certifyFor(validity time.Duration) {
	h.t.Helper()
	pair, err := h.f.authority.IssueHost(pki.Host{Node: h.cfg.Node.Name, Door: true, Validity: validity}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: h.f.authority.TrustedPEM(), Pair: pair}.Write(h.cfg.API.PKI, true)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *fleetHost) leaf() *x509.Certificate { return h.trust.identity().Certificate.Leaf }

func (h *fleetHost) certificateProblem() string {
	for _, c := range h.loop.NodeObject(h.cfg.Node.Name).Status.Conditions {
		if c.Type == condition.CertificateProblem.Type {
			return c.Message
		}
	}
	return ""
}

// Hosts run on long after the administrator's certificates have ended, without a restart, and their files stay as they are.
func TestTheFleetRenewsCertificates(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		dir := f.renewing()
		if _, err := f.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		files := map[string]string{}
		for _, h := range f.hosts {
			files[h.cfg.Node.Name] = readText(t, h.cfg.hostCert()) + readText(t, filepath.Join(h.cfg.API.PKI, pki.FileHostKey))
		}
		time.Sleep(short + 10*time.Minute)
		if !f.allReady() {
			t.Error(f.report())
		}
		for _, h := range f.hosts {
			leaf, given := h.leaf(), h.trust.identity().Given()
			if !time.Now().Before(leaf.NotAfter) || !time.Now().After(given.NotAfter) || h.certificateProblem() != "" {
				t.Errorf("%s has a certificate until %s, in place of one until %s; it says %q", h.cfg.Node.Name, leaf.NotAfter, given.NotAfter, h.certificateProblem())
			}
			if now := readText(t, h.cfg.hostCert()) + readText(t, filepath.Join(h.cfg.API.PKI, pki.FileHostKey)); now != files[h.cfg.Node.Name] {
				t.Errorf("the files of %s have changed", h.cfg.Node.Name)
			}
		}
		// What is written with renewed certificates reaches all, also a host that boots, and one that comes later.
		f.hosts[1].apply(webOf("busybox", ""))
		f.hosts[2].kill()
		f.hosts[2].boot()
		f.add("late", true)
		f.within(time.Minute, "web runs everywhere", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(4, 4) }) })

		// The administrator's new certificate wins over the renewed one.
		f.hosts[1].certifyFor(2 * time.Hour)
		f.within(10*time.Second, "it is used", func() bool { return f.hosts[1].leaf().Equal(f.hosts[1].trust.identity().Given()) })
		f.within(time.Minute, "all are ready", f.allReady)

		// A deleted host gets nothing, and what was renewed does not take it back.
		three := f.hosts[2]
		if err := f.hosts[0].loop.Fleet.DeleteHost("host-03"); err != nil {
			t.Fatal(err)
		}
		before := three.leaf()
		if err := three.agent().certs.requestRenewal(t.Context(), three.trust.identity(), "host-01"); err == nil || !strings.Contains(err.Error(), "was deleted") {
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
			if _, err := f.hosts[0].loop.Fleet.Peers.Caller(cert); err == nil {
				t.Errorf("a deleted host comes back with a certificate from %s", cert.NotBefore)
			}
		}
	})
}

// No certificate is renewed while a host would refuse it; the hosts that wait for it say why.
func TestRenewalWaitsForTrust(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		before := f.authority.TrustedPEM()
		f.renewing()
		late := f.hosts[1]
		if err := os.WriteFile(filepath.Join(late.cfg.API.PKI, pki.FileCA), before, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := f.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Minute)
		for _, h := range f.hosts {
			if !h.leaf().Equal(h.trust.identity().Given()) {
				t.Errorf("the certificate of %s was renewed", h.cfg.Node.Name)
			}
			if text := h.certificateProblem(); !strings.Contains(text, "is missing from ca.crt on host-02") {
				t.Errorf("%s says %q", h.cfg.Node.Name, text)
			}
		}
		// Users see which authorities hosts trust.
		if node := f.hosts[0].loop.NodeObject("host-02"); node.Annotations[pki.AnnotationAuthorities] != node.Annotations[pki.AnnotationCertifiedBy] {
			t.Errorf("it has %v", node.Annotations)
		}
		if err := os.WriteFile(filepath.Join(late.cfg.API.PKI, pki.FileCA), f.authority.TrustedPEM(), 0o600); err != nil {
			t.Fatal(err)
		}
		// One that had ended in the meantime would need a new one by hand.
		f.hosts[0].certifyFor(short)
		late.certifyFor(short)
		f.within(short, "both are renewed", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return !h.leaf().Equal(h.trust.identity().Given()) && h.certificateProblem() == ""
			})
		})
		if c := conditionOf(f.hosts[0].loop.NodeObject("host-02"), corev1.NodeReady); c.Status != corev1.ConditionTrue {
			t.Errorf("%+v", c)
		}
	})
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
