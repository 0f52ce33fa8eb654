package configs

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	certutil "k8s.io/client-go/util/cert"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// warnBeforeExpiry is how long before its end a certificate that pods still use is a problem.
const warnBeforeExpiry = 7 * 24 * time.Hour

// OutdatedCertificate is a certificate that pods use, although their Secret has one that lasts longer. It is zero if there is none.
type OutdatedCertificate struct {
	Secret  string
	Expires time.Time
}

// FindOutdatedCertificate returns the first to expire among the certificates of some contents. It skips what this host cannot read.
func FindOutdatedCertificate(store objects.Getter, ds *appsv1.DaemonSet, inUse []revision.Content) (first OutdatedCertificate) {
	for _, c := range inUse {
		s := snapshotOf(ds, c.Entry, c.ID)
		present, _ := store.Get(objects.Key(s.Source()))
		if !revisionmeta.IsSecret(c.Entry) || present.Body == nil || idOf(present) == c.ID {
			continue
		}
		used, errUsed := s.Read(store)
		renewed, errRenewed := objects.DecodeSnapshot(present, nil)
		if errUsed != nil || errRenewed != nil {
			continue
		}

		for key, value := range used.BinaryData {
			expires := expiryOf(value)
			isRenewed := !expires.IsZero() && expiryOf(renewed.BinaryData[key]).After(expires)
			if isRenewed && (first.Expires.IsZero() || expires.Before(first.Expires)) {
				first = OutdatedCertificate{Secret: s.Source().Name, Expires: expires}
			}
		}
	}
	return first
}

// expiryOf returns the end of the first certificate in a value; zero if it has none.
func expiryOf(value []byte) time.Time {
	chain, err := certutil.ParseCertsPEM(value)
	if err != nil {
		return time.Time{}
	}
	return chain[0].NotAfter
}

// ProblemSince returns from when the certificate is a problem.
func (c OutdatedCertificate) ProblemSince() time.Time { return c.Expires.Add(-warnBeforeExpiry) }

func (c OutdatedCertificate) String() string {
	return fmt.Sprintf("pods still use a certificate that expires at %s, because the newer certificate in Secret %s has not reached them",
		c.Expires.UTC().Format(time.RFC3339), c.Secret)
}
