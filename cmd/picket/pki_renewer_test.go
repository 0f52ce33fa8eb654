package main

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
)

// An agent that has renew.key renews the certificate of the host that asks, and nobody else's.
func TestPKIRenewer(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	mustPicket(t, "pki", "init", "--dir="+at("fleet"), "--existing-fleet")
	for _, want := range []string{"is in", "was already in"} {
		if out, err := picket("pki", "renewer", "--dir="+at("fleet")); err != nil || !strings.Contains(out, want) {
			t.Errorf("%v: %s", err, out)
		}
	}
	for _, host := range []string{"host-07", "host-08"} { // valid since an hour ago: they are in their second half
		mustPicket(t, "pki", "host", host, "--address=127.0.0.1", "--validity=30m", "--dir="+at("fleet"), "--out="+at(host))
	}
	key, err := os.ReadFile(at("fleet/" + pki.FileRenewKey))
	if err == nil {
		err = os.WriteFile(at("host-07/"+pki.FileRenewKey), key, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	server := startAgent(t, at("host-07"), "host-07")
	mustPicket(t, "pki", "user", "ana", "--role=admin", "--server="+server, "--dir="+at("fleet"), "--out="+at("ana"))

	id, err := pki.ReadIdentity(at("host-08"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	authority, err := pki.ReadAuthority(at("fleet"))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.IssueUser(pki.User{Name: "ana", Role: pki.Admin}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ana, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(who tls.Certificate) (int, []byte) {
		t.Helper()
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{who}, RootCAs: id.Authorities}, DisableKeepAlives: true}}
		res, err := client.Post("https://"+server+cluster.PathRenew, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, body
	}
	mustPicket(t, "--kubeconfig="+at("ana"), "finish-upgrade")
	mustPicket(t, "--kubeconfig="+at("ana"), "raise") // an alias
	code, body := ask(id.Certificate)
	if code != http.StatusOK {
		t.Fatalf("%d %s", code, body)
	}
	given := id.Certificate.Leaf
	if cert, err := x509.ParseCertificate(body); err != nil || cert.Equal(given) || cert.Subject.CommonName != "host-08" || !pki.Issued(cert).Equal(given.NotBefore) {
		t.Errorf("%v: the answer is %v", err, cert)
	}
	if code, body := ask(ana); code != http.StatusForbidden {
		t.Errorf("a user: %d %s", code, body)
	}
}
