package pki

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRenewHostOnlyWhenNeeded(t *testing.T) {
	const month = 30 * 24 * time.Hour
	authority := newAuthority(t)
	dir := t.TempDir()
	pair, why, err := authority.RenewHost(dir, host, month, epoch)
	if err != nil || why != "no certificate exists yet" {
		t.Fatalf("%q: %v", why, err)
	}
	kit := HostKit{CA: authority.TrustedPEM(), Pair: pair}
	if err := kit.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	if changes := kit.Changes(dir); len(changes) > 0 {
		t.Errorf("what was written would change: %v", changes)
	}
	with := func(change func(*Host)) Host {
		h := host
		change(&h)
		return h
	}
	other := newAuthority(t)
	for _, tt := range []struct {
		name string
		a    *Authority
		host Host
		now  time.Time
		want string
	}{
		{"good", authority, host, epoch.Add(month), ""},
		{"addresses in another order", authority, with(func(h *Host) { h.Addresses = []string{"fe80::1", "host-01.lan", "10.0.0.5"} }), epoch, ""},
		{"one address more", authority, with(func(h *Host) { h.Addresses = []string{"10.0.0.5", "host-01.lan", "fe80::1", "10.0.0.6"} }), epoch, "host.crt is for "},
		{"one address less", authority, with(func(h *Host) { h.Addresses = []string{"10.0.0.5"} }), epoch, "host.crt is for "},
		{"no door any more", authority, with(func(h *Host) { h.Door = false }), epoch, "--door=true"},
		{"another name", authority, with(func(h *Host) { h.Node = "host-02" }), epoch, `is for host "host-01"`},
		{"another authority", other, host, epoch, "not a CA"},
		{"soon over", authority, host, epoch.Add(DefaultValidity - month + time.Minute), "expires on 2027-01-02"},
		{"over", authority, host, epoch.Add(DefaultValidity + time.Hour), "expired on"},
	} {
		got, why, err := tt.a.RenewHost(dir, tt.host, month, tt.now)
		if err != nil || (why == "") != (tt.want == "") || !strings.Contains(why, tt.want) || slices.Equal(got.Cert, pair.Cert) != (tt.want == "") {
			t.Errorf("%s: %q: %v", tt.name, why, err)
		}
	}

	// Nothing that could be made now would be valid for longer.
	end := authority.Expiry()
	last := issueHost(t, authority, host, end.Add(-month/2))
	if err := (HostKit{CA: authority.TrustedPEM(), Pair: last}).Write(dir, true); err != nil {
		t.Fatal(err)
	}
	if _, why, err := authority.RenewHost(dir, host, month, end.Add(-month/3)); err != nil || why != "" {
		t.Errorf("at the end of the authority: %q: %v", why, err)
	}

	// A key that others could read is not used again.
	if err := os.Chmod(filepath.Join(dir, FileHostKey), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, why, err := authority.RenewHost(dir, host, month, end.Add(-month/3)); err != nil || !strings.Contains(why, "mode 0644") {
		t.Errorf("a key for all: %q: %v", why, err)
	}
}
