package image

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"golang.org/x/sync/semaphore"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Labels of image records that came from an archive: the archive's name, and its size and modification time at the import. Because they
// are stored with the images, a restarted agent imports no archive twice, and an archive whose images were deleted is imported again.
const (
	labelArchive      = "picket.io/archive"
	labelArchiveStamp = "picket.io/archive-stamp"
)

// importRetryInterval is how soon a failed import of an unchanged archive is retried: a full disk may have space again.
const importRetryInterval = 10 * time.Minute

// Importer imports image archives, from a directory or from a stream.
type Importer struct {
	client    *containerd.Client
	log       *slog.Logger
	local     *Local
	stats     *Stats
	disks     *diskGuard
	imagesDir string

	lock   *semaphore.Weighted      // protects failed and allows one Import at a time; the wait for it can be cancelled
	failed map[string]failedArchive // the archives in imagesDir that could not be imported, until they change
}

type failedArchive struct {
	stamp string
	err   error
	at    time.Time
}

// Import imports the new and changed archives in imagesDir, and refreshes stale usage statistics. Every call returns an error for each
// archive that cannot be imported; the other archives are still imported.
func (im *Importer) Import(ctx context.Context) error {
	if err := im.lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer im.lock.Release(1)
	stamps, unread := findArchives(im.imagesDir)
	err := im.importChanged(ctx, stamps, unread)
	if im.stats.isStale() && !errors.Is(err, containerd.ErrUnavailable) {
		err = errors.Join(err, im.stats.countImages(ctx))
	}
	return err
}

// findArchives returns a stamp (size and modification time) for each archive in a directory. On error the result may be incomplete.
func findArchives(dir string) (map[string]string, error) {
	if dir == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot read the images directory: %w", err)
	}
	stamps := map[string]string{}
	var errs []error
	for _, e := range entries {
		if !isArchive(e.Name()) {
			continue
		}
		info, err := os.Stat(filepath.Join(dir, e.Name()))
		switch {
		case errors.Is(err, fs.ErrNotExist): // gone, or a link to nothing
		case err != nil:
			errs = append(errs, fmt.Errorf("cannot stat image archive: %w", err))
		case info.Mode().IsRegular():
			stamps[e.Name()] = strconv.FormatInt(info.Size(), 10) + "-" + strconv.FormatInt(info.ModTime().UnixNano(), 10)
		}
	}
	return stamps, errors.Join(errs...)
}

// isArchive reports whether a file's name is that of an archive. Hidden files are left out: they may be copies in progress.
func isArchive(name string) bool {
	if strings.HasPrefix(name, ".") {
		return false
	}
	return slices.ContainsFunc([]string{".tar", ".tar.gz", ".tgz", ".tar.zst"}, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// importChanged imports the new and changed archives. If unread is set, stamps may be incomplete, and no image loses its labels. A missing
// directory is an error only if images were imported from it, because its disk may not be mounted.
func (im *Importer) importChanged(ctx context.Context, stamps map[string]string, unread error) error {
	imported, err := im.client.ImageService().List(ctx, "labels."+strconv.Quote(labelArchive))
	if err != nil {
		return fmt.Errorf("cannot list imported images: %w", im.client.MapError(err))
	}
	if len(imported) == 0 && errors.Is(unread, fs.ErrNotExist) {
		unread = nil
	}
	done := map[string]bool{}
	for _, record := range imported {
		name, stamp := archiveOf(record)
		switch _, exists := stamps[name]; {
		case exists:
			done[name+"/"+stamp] = true
		case unread == nil:
			if err := im.removeArchiveLabels(ctx, record); err != nil {
				return err
			}
		}
	}
	errs := []error{unread}
	for _, name := range slices.Sorted(maps.Keys(stamps)) {
		if done[name+"/"+stamps[name]] {
			continue
		}
		err := im.importOnce(ctx, name, stamps[name])
		if ctx.Err() != nil || errors.Is(err, containerd.ErrUnavailable) {
			return err
		}
		errs = append(errs, err)
	}
	maps.DeleteFunc(im.failed, func(name string, _ failedArchive) bool { return stamps[name] == "" })
	return errors.Join(errs...)
}

// importOnce imports an archive. If this failed a short time ago and the archive has not changed, it only returns the same error.
func (im *Importer) importOnce(ctx context.Context, name, stamp string) error {
	if known, ok := im.failed[name]; ok && known.stamp == stamp && time.Since(known.at) < importRetryInterval {
		return known.err
	}
	names, err := im.importArchive(ctx, name, stamp)
	if err == nil {
		delete(im.failed, name)
		im.log.Info("images imported", "archive", name, "images", names)
		im.stats.refresh(ctx)
		return nil
	}
	if broken := im.client.ConnectionLost(err); broken != nil {
		return broken
	}
	if isNoSpace(err) {
		err = fmt.Errorf("containerd's disk is full: %w", err)
	}
	err = fmt.Errorf("cannot import %s: %w", filepath.Join(im.imagesDir, name), err)
	if ctx.Err() == nil {
		im.failed[name] = failedArchive{stamp, err, time.Now()}
	}
	return err
}

// removeArchiveLabels removes the archive's labels from an image whose archive was removed: with policy Always the registry is asked again.
func (im *Importer) removeArchiveLabels(ctx context.Context, record images.Image) error {
	delete(record.Labels, labelArchive)
	delete(record.Labels, labelArchiveStamp)
	if _, err := im.client.ImageService().Update(ctx, record, "labels"); err != nil {
		if err = im.client.MapError(err); !errors.Is(err, containerd.ErrNotFound) {
			return fmt.Errorf("cannot update image %s: %w", record.Name, err)
		}
	}
	return nil
}

// archiveLabels returns the labels for an archive's images. The name is escaped, because a file's name may have any characters.
func archiveLabels(name, stamp string) map[string]string {
	return map[string]string{labelArchive: url.PathEscape(name), labelArchiveStamp: stamp}
}

func archiveOf(record images.Image) (name, stamp string) {
	name, err := url.PathUnescape(record.Labels[labelArchive])
	if err != nil {
		return "", ""
	}
	return name, record.Labels[labelArchiveStamp]
}
