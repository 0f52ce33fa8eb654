package podapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/sys/freebind"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

func testPod() *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "logs", Name: "shipper", UID: "1"}, Spec: corev1.PodSpec{NodeName: "host-01"}}
}

// newTestIssuer returns the issuer of a host that runs testPod.
func newTestIssuer(dir, address string) *Issuer {
	version := uint64(0)
	cache := api.NewCache(func() uint64 { version++; return version })
	cache.Set(pods.Resource, testPod())
	return NewIssuer(netip.MustParseAddr(address), "host-01", filepath.Join(dir, "keys.json"), cache)
}

func loadedIssuer(t *testing.T, dir, address string) *Issuer {
	t.Helper()
	i := newTestIssuer(dir, address)
	if err := i.LoadKeys(); err != nil {
		t.Fatal(err)
	}
	return i
}

func TestVerify(t *testing.T) {
	for _, c := range []struct {
		name, audience  string
		wanted, matched []string
		change          func(*corev1.Pod)
		otherHost       bool
		refusal         string
	}{
		{name: "for the API", matched: []string{apiAudience}},
		{name: "for a wanted audience", audience: "vault", wanted: []string{"other", "vault"}, matched: []string{"vault"}},
		{name: "terminating pod", change: func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{} }, matched: []string{apiAudience}},
		{name: "another audience at the API", audience: "vault", refusal: "audiences"},
		{name: "the API's token elsewhere", wanted: []string{"vault"}, refusal: "audiences"},
		{name: "another host's", otherHost: true, refusal: "has not issued"},
		{name: "replaced pod", change: func(p *corev1.Pod) { p.UID = "2" }, refusal: "no longer runs"},
		{name: "finished pod", change: func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }, refusal: "no longer runs"},
		{name: "moved pod", change: func(p *corev1.Pod) { p.Spec.NodeName = "host-02" }, refusal: "no longer runs"},
	} {
		t.Run(c.name, func(t *testing.T) {
			i := loadedIssuer(t, t.TempDir(), "10.87.0.1")
			token, err := i.Token(testPod(), c.audience)
			if err != nil {
				t.Fatal(err)
			}
			if c.otherHost {
				i = loadedIssuer(t, t.TempDir(), "10.87.0.1")
			}
			if c.change != nil {
				p := testPod()
				c.change(p)
				i.cache.Set(pods.Resource, p)
			}
			p, matched, err := i.Verify(token, c.wanted)
			switch {
			case c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)):
				t.Errorf("got %v, want an error with %q", err, c.refusal)
			case c.refusal == "" && (err != nil || p.Name != "shipper" || !slices.Equal(matched, c.matched)):
				t.Errorf("got %q, %v; want %q", matched, err, c.matched)
			}
		})
	}
}

func TestCredentialsSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	before, after := loadedIssuer(t, dir, "10.87.0.1"), loadedIssuer(t, dir, "10.87.0.2")
	token, _ := before.Token(testPod(), "")
	if again, _ := after.Token(testPod(), ""); again != token {
		t.Error("the token has changed")
	}
	ca, _ := before.CACertificate()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	serving, err := x509.ParseCertificate(after.keys.Load().serving.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range append(pod.APINames(), "10.87.0.2") {
		if _, err := serving.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDamagedKeyFileIsReportedAndKept(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		i := newTestIssuer(t.TempDir(), "10.87.0.1")
		if err := os.WriteFile(i.keyFile, []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		var reports []error
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		(&Endpoint{Issuer: i, Listen: freebind.Config().Listen, Redirect: &fakeRedirect{}, Report: func(_ context.Context, s Status) { reports = append(reports, s.Err) }}).Run(ctx)
		if len(reports) != 1 || !strings.Contains(reports[0].Error(), i.keyFile+" is damaged") {
			t.Errorf("reports: %v", reports)
		}
		if _, err := i.Token(testPod(), ""); err == nil {
			t.Error("a token was issued")
		}
		needy := testPod()
		needy.Spec.ServiceAccountName = "shipper"
		if i.Serves(testPod()) || !i.Serves(needy) {
			t.Error("exactly the pods that need a token should wait for the keys")
		}
		if data, _ := os.ReadFile(i.keyFile); string(data) != "{" {
			t.Error("the file was replaced")
		}
	})
}

// fakeRedirect changes nothing on the host.
type fakeRedirect struct {
	unsuitable error
	failure    error // of Ensure
	present    bool
}

func (r *fakeRedirect) Check(netip.Addr) error       { return r.unsuitable }
func (r *fakeRedirect) Remove(context.Context) error { r.present = false; return nil }
func (r *fakeRedirect) Ensure(context.Context, netip.AddrPort, uint16, ...uint16) error {
	r.present = r.failure == nil
	return r.failure
}

func TestHostWithoutNAT(t *testing.T) {
	i, redirect, noNAT := loadedIssuer(t, t.TempDir(), DefaultAddress), &fakeRedirect{}, errors.New("no table nat")
	e := &Endpoint{Issuer: i, Listen: freebind.Config().Listen, Redirect: redirect, Serve: func(ctx context.Context, _ net.Listener, _ *tls.Config) error { <-ctx.Done(); return nil }}
	defer e.stop()
	for n, step := range []struct {
		failure          error
		harmless, serves bool
	}{{noNAT, true, false}, {noNAT, true, false}, {nil, false, true}, {errors.New("lock timeout"), false, true}} {
		redirect.failure = step.failure
		status := e.statusOf(e.sync(t.Context()))
		if (status.Err == nil) != (step.failure == nil) || status.Harmless != step.harmless || i.Serves(testPod()) != step.serves {
			t.Errorf("step %d: status %+v, serves the pod: %t", n, status, i.Serves(testPod()))
		}
	}
}

func TestUnsuitableHost(t *testing.T) {
	for _, c := range []struct {
		name, address, account string
		harmless               bool
	}{
		{"no pod needs a token", DefaultAddress, "", true},
		{"a pod needs a token", DefaultAddress, "shipper", false},
		{"the address was chosen", "10.86.0.1", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			i, redirect, p := loadedIssuer(t, t.TempDir(), c.address), &fakeRedirect{}, testPod()
			p.Spec.ServiceAccountName = c.account
			i.cache.Set(pods.Resource, p)
			e := &Endpoint{Issuer: i, Listen: freebind.Config().Listen, Redirect: redirect, Serve: func(ctx context.Context, _ net.Listener, _ *tls.Config) error { <-ctx.Done(); return nil }}
			defer e.stop()
			if status := e.statusOf(runtime.ErrPodsCannotConnect); status.Harmless != c.harmless {
				t.Errorf("with a firewall that refuses pods: status %+v", status)
			}
			for _, unsuitable := range []error{nil, errors.New("no iptables"), nil} {
				redirect.unsuitable = unsuitable
				status, serves := e.statusOf(e.sync(t.Context())), unsuitable == nil
				if (status.Err == nil) != serves || status.Harmless != (c.harmless && !serves) || i.Serves(p) != serves || redirect.present != serves {
					t.Errorf("with %v: status %+v, serves the pod: %t, redirect: %t", unsuitable, status, i.Serves(p), redirect.present)
				}
			}
		})
	}
}

func TestParseAddress(t *testing.T) {
	for text, want := range map[string]string{
		"10.87.0.1": "", "10.87.0.1:443": "not an IPv4 address", "fd00::1": "not an IPv4 address",
		"127.0.0.1": "special address", "0.0.0.0": "special address", "10.88.3.4": "runtime.podCIDR",
	} {
		if _, err := ParseAddress(text, "fd00:88::/64,10.80.0.0/12"); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
