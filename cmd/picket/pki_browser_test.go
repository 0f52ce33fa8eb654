//go:build realhost

package main

import (
	"context"
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/pki"
)

// A user looks at a host's dashboard with a browser that has imported a certificate.
func TestPKIForBrowsers(t *testing.T) {
	for _, program := range []string{"chromium", "certutil", "pk12util", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("this machine has no %s: make test-deps installs it", program)
		}
	}
	if os.Getuid() != 0 {
		t.Skip("needs root: the browser's policy is mounted for it alone")
	}
	dir := t.TempDir()
	fleet, host, imported := filepath.Join(dir, "fleet"), filepath.Join(dir, "host-07"), filepath.Join(dir, "ana.p12")
	mustPicket(t, "pki", "init", "--dir", fleet, "--cluster", "prod")
	mustPicket(t, "pki", "host", "host-07", "--address", "127.0.0.1", "--dir", fleet, "--out", host)
	authority, certificate, key := apitest.NewAuthority(t).WriteServer(t)
	var address string
	startAgent(t, host, "host-07", func(c *agent.Config) {
		address = freeAddress(t)
		c.Dashboard = agent.DashboardConfig{Listen: address, Certificate: certificate, Key: key}
	})

	out, err := picket("pki", "user", "ana", "--role", "viewer", "--browser", "--server", address, "--dir", fleet, "--out", imported)
	password := regexp.MustCompile(`password: (\S+)`).FindStringSubmatch(out)
	if err != nil || password == nil {
		t.Fatalf("%v: %s", err, out)
	}
	store := filepath.Join(dir, ".pki", "nssdb")
	if err := os.MkdirAll(store, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{
		{"certutil", "-N", "--empty-password"}, {"certutil", "-A", "-n", "example.com", "-t", "C,,", "-i", authority}, {"pk12util", "-i", imported, "-W", password[1]},
	} {
		if out, err := exec.CommandContext(t.Context(), command[0], append(command[1:], "-d", "sql:"+store)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
	}

	// Without a window nobody can choose the certificate: a policy does, which is mounted for this browser alone.
	chromium, policy := filepath.Join(dir, "chromium"), filepath.Join(dir, "etc", "policies", "managed", "choose.json")
	if err := os.MkdirAll(filepath.Dir(policy), 0o755); err != nil {
		t.Fatal(err)
	}
	for path, text := range map[string]string{
		policy: `{"AutoSelectCertificateForUrls": ["{\"pattern\": \"https://127.0.0.1\", \"filter\": {}}"]}`,
		chromium: `#!/bin/sh
exec unshare --mount sh -ec 'mount --bind "$0" /etc/chromium && exec chromium "$@"' ` + filepath.Join(dir, "etc") + ` "$@"`,
	} {
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	ctx, end := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.ExecPath(chromium), chromedp.Env("HOME="+dir))...)
	defer end()
	ctx, end = chromedp.NewContext(ctx)
	defer end()
	ctx, end = context.WithTimeout(ctx, time.Minute)
	defer end()
	shown := chromedp.Poll[bool](`/ana viewer[^]* of 1 host ready/.test(document.body.innerText)`)
	if err := chromedp.Do(ctx, chromedp.Navigate("https://"+address)); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Run(ctx, shown); err != nil {
		t.Fatal(err)
	}

	// The host's own certificate is still there for reverse proxies.
	own, err := pki.ReadIdentity(host, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", address, &tls.Config{RootCAs: own.Authorities, ServerName: "host-07"})
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close() // the handshake was all
}
