package follow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/sys/file"
)

// FileFollowed is in api.pki. It has the time of the last delivery that this host has applied, and the sum of its key.
const FileFollowed = "followed"

// maxAhead bounds how far that time may be ahead of this host's clock. Otherwise a stolen door could block all later deliveries.
const maxAhead = time.Hour

// readFollowed returns zero before the first delivery, and after the host has joined again with another key.
func readFollowed(f *fleet.Connection) time.Time {
	text, _ := os.ReadFile(filepath.Join(f.Settings.PKIDir, FileFollowed))
	last, _ := time.Parse(time.RFC3339Nano, strings.TrimSuffix(string(text), followedSuffix(f)))
	return last
}

func followedSuffix(f *fleet.Connection) string {
	return " " + pki.KeySum(f.Identity().Certificate.Leaf) + "\n"
}

func checkNotOlder(f *fleet.Connection, delivered time.Time) error {
	if delivered.Before(readFollowed(f)) {
		return fmt.Errorf("its keys are from %s, and %s has newer keys", delivered.UTC().Format(time.RFC3339), f.Settings.Node)
	}
	return nil
}

func saveFollowed(f *fleet.Connection, delivered time.Time) error {
	delivered = instant.Min(delivered, time.Now().Add(maxAhead))
	if !delivered.After(readFollowed(f)) {
		return nil
	}
	return file.Replace(filepath.Join(f.Settings.PKIDir, FileFollowed), []byte(delivered.UTC().Format(time.RFC3339Nano)+followedSuffix(f)), 0o644)
}

// apply installs an update from a verified door. The gossip keys are installed even if the certificates cannot be.
func (h *Host) apply(ctx context.Context, u update) error {
	if u.Time.IsZero() {
		return nil
	}
	if err := checkNotOlder(h.Fleet, u.Time); err != nil {
		return err
	}
	if err := saveFollowed(h.Fleet, u.Time); err != nil {
		return err
	}
	id := h.Fleet.Identity()
	next, err := id.Successor(u.Changes, u.Certificate, false, time.Now())
	switch {
	case err != nil:
	case next.Authorities == nil && !id.TrustsOnly(u.Authorities):
		err = fmt.Errorf("the fleet's %s is not signed by a CA that this host trusts: copy it to %s, or run picket pki deliver if this host's file is newer",
			pki.FileCA, filepath.Join(h.Fleet.Settings.PKIDir, pki.FileCA))
	default:
		err = h.installCertificates(ctx, next)
	}
	return errors.Join(err, h.installGossipKeys(u.GossipKeys))
}

func (h *Host) installCertificates(ctx context.Context, next pki.Successor) error {
	if next.Authorities == nil && next.Certificate == nil {
		return nil
	}
	if next.Authorities != nil {
		if err := h.ExpectAuthorities(ctx, next.Authorities); err != nil {
			return err
		}
	}
	if err := next.Write(h.Fleet.Settings.PKIDir); err != nil {
		return err
	}
	h.Log.Info("installed the fleet's new certificates", "authorities", next.Authorities != nil, "certificate", next.Certificate != nil)
	h.installed = true
	return nil
}

func (h *Host) installGossipKeys(text []byte) error {
	path := h.Fleet.Settings.Gossip.KeyFile
	if old, _ := os.ReadFile(path); path == "" || bytes.Equal(old, text) {
		return nil
	}
	if _, err := pki.ParseGossipKeys(text); err != nil {
		return fmt.Errorf("cannot use the delivered gossip keys: %w", err)
	}
	if err := file.Replace(path, text, 0o600); err != nil {
		return err
	}
	h.installed = true
	return nil
}

// applyOwn installs the delivery in this door's own store.
func (h *Host) applyOwn(ctx context.Context) error {
	u, d, err := updateFor(h.Fleet, h.Fleet.Identity().Certificate.Leaf)
	if err != nil || d == nil {
		return err
	}
	if err := h.apply(ctx, u); err != nil {
		return err
	}
	changed, err := d.InstallRenewKey(h.Fleet.Settings.PKIDir)
	h.installed = h.installed || changed
	return err
}
