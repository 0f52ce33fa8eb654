package image

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Resolved is the digest that a tag resolves to.
type Resolved struct {
	Digest   string // of the manifest or index that the tag names
	Imported bool   // from an archive in this host's imagesDir; only with policy Never
	// Warning explains why no registry has confirmed Digest. Digest is then that of the local image, because the registry is unreachable,
	// or the requested digest. In the latter case a rejected login causes no warning, because other hosts may have a different login.
	Warning string
}

// Resolve resolves a reference to a digest without fetching content. It follows the pull policy like Ensure: a local image of that name
// wins, unless the policy is Always and the registry responds. An image from an archive in imagesDir applies only to this host, and is
// ignored. With policy Never, Resolve only reports the local image.
//
// before is the previous digest of a tag, or "". It is kept unless a registry responds that the digest no longer exists. A reference with a
// digest always keeps that digest; before then only causes a check of the registry.
func (s *Store) Resolve(ctx context.Context, ref, before, policy string, logins []Credential) (Resolved, error) {
	name, err := parseImageName(ref)
	if err != nil {
		return Resolved{}, err
	}
	warning := ""
	if before != "" {
		kept, err := parseImageName(name.repository + "@" + before)
		if err == nil {
			_, err = s.puller.lookUpDigest(ctx, kept, logins)
		}
		if err != nil && !isAuthError(err) {
			warning = err.Error()
		}
		if ctx.Err() != nil || !isGone(err) {
			return Resolved{Digest: before, Warning: warning}, ctx.Err()
		}
	}
	if name.digest != "" {
		return Resolved{Digest: name.digest.String(), Warning: warning}, nil
	}
	local, err := s.resolveLocal(ctx, name, false)
	if local.Imported && policy != PullNever {
		local = Resolved{}
	}
	switch {
	case err != nil:
		return Resolved{}, err
	case local.Digest != "" && policy != PullAlways:
		return local, nil
	case policy == PullNever:
		return Resolved{}, fmt.Errorf("%s: %w", name.record, ErrNeverPull)
	}
	remote, err := s.puller.lookUpDigest(ctx, name, logins)
	switch {
	case err == nil:
		return Resolved{Digest: remote.String()}, nil
	case isOutage(err) && local.Digest != "":
		return Resolved{Digest: local.Digest, Warning: err.Error()}, nil
	}
	return Resolved{}, newLookupError(err)
}

// resolveLocal returns the local image with a name, or the zero value. If importing is set, it imports imagesDir before it gives up.
func (s *Store) resolveLocal(ctx context.Context, name imageName, importing bool) (Resolved, error) {
	record, err := s.client.ImageService().Get(ctx, name.record)
	switch err = s.client.MapError(err); {
	case errors.Is(err, containerd.ErrNotFound) && importing && s.Importer.imagesDir != "":
		// Errors about broken archives are left out, as in presentOrImported.
		if err := s.Importer.Import(ctx); ctx.Err() != nil || errors.Is(err, containerd.ErrUnavailable) {
			return Resolved{}, err
		}
		return s.resolveLocal(ctx, name, false)
	case errors.Is(err, containerd.ErrNotFound):
		return Resolved{}, nil
	case err != nil:
		return Resolved{}, fmt.Errorf("cannot look up image %s: %w", name.record, err)
	}
	return Resolved{Digest: record.Target.Digest.String(), Imported: record.Labels[labelArchive] != ""}, nil
}

// EnsurePinned is like Ensure for a tag that is pinned to a digest, regardless of what the tag refers to locally or in the registry. An
// image of that name from an archive in imagesDir still takes precedence.
func (s *Store) EnsurePinned(ctx context.Context, ref, pin, policy string, logins []Credential) (Image, error) {
	name, err := parseImageName(ref)
	if err != nil || name.digest != "" {
		return s.Ensure(ctx, ref, policy, logins)
	}
	local, err := s.resolveLocal(ctx, name, true)
	if err != nil {
		return Image{}, err
	}
	if local.Imported || local.Digest == pin {
		if image, err := s.Ensure(ctx, ref, PullNever, nil); !errors.Is(err, ErrNeverPull) {
			return image, err
		}
	}
	pinned, image, foreign := name.repository+"@"+pin, Image{}, s.Local.isForeign(ctx, pin)
	if !foreign {
		image, err = s.Ensure(onlyOwnPlatform(ctx), pinned, "", logins) // a digest is immutable, so policy Always needs no request
		foreign = errors.Is(err, errForeign)
	}
	if foreign {
		if local.Digest == "" || !s.Local.isForeign(ctx, local.Digest) {
			if own, err := s.Ensure(ctx, ref, "", logins); err == nil || ctx.Err() != nil {
				return own, err
			}
		}
		image, err = s.Ensure(ctx, pinned, "", logins) // no image for this host's platform is available, and the image's platform field may be wrong
	}
	switch {
	case err == nil && image.Pulled && !foreign:
		s.Local.addTag(ctx, name, digest.Digest(pin))
	case err != nil && local.Digest != "" && isPlatformMismatch(err):
		return s.Ensure(ctx, ref, PullNever, nil) // hosts of another architecture have an image of their own under this name
	case isGone(err) && !isPlatformMismatch(err):
		err = fmt.Errorf("%w: %w", ErrGone, err)
	}
	return image, err
}

// ErrGone means that a registry responded that it does not have the pinned digest.
var ErrGone = errors.New("the pinned image is no longer in the registry")

// isGone reports whether a registry answered that it does not have an image.
func isGone(err error) bool { return errdefs.IsNotFound(err) && !errors.Is(err, errUnreachable) }

// isPlatformMismatch reports whether a pull failed because the image lacks this host's platform. Only the error's text shows this.
func isPlatformMismatch(err error) bool {
	return strings.Contains(err.Error(), "no match for platform")
}

// errForeign means that a single-platform image, such as an image from an archive, is for another platform than this host's.
var errForeign = errors.New("the image is for another platform")

type onlyOwnPlatformKey struct{}

// onlyOwnPlatform returns a context with which Ensure returns errForeign instead of fetching the layers of a foreign image.
func onlyOwnPlatform(ctx context.Context) context.Context {
	return context.WithValue(ctx, onlyOwnPlatformKey{}, true)
}

func isOnlyOwnPlatform(ctx context.Context) bool { return ctx.Value(onlyOwnPlatformKey{}) != nil }
