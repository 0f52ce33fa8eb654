// Package removal removes images when a user asks for it. The garbage collection never removes an import, because a door may have the only
// copy. So this package also reports when unused imports fill the disk.
package removal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/text/bytesize"
	"github.com/picketd/picket/runtime"
)

// Manager removes the images of this host. Its methods must be called outside the agent's loop.
type Manager struct {
	env   *core.Env
	tags  *tags.Manager
	hosts *hosts.Manager

	mu           sync.Mutex // one removal or check at a time, so that the last report is the newest
	refusedBytes int64      // the size of the last archive, if it did not fit
}

// New returns a Manager.
func New(env *core.Env, tags *tags.Manager, hosts *hosts.Manager) *Manager {
	return &Manager{env: env, tags: tags, hosts: hosts}
}

// stock is an inventory, and which of its images were imported here.
type stock struct {
	runtime.ImageInventory
	imports []tags.Import // the oldest first
	needed  []string      // sorted
}

func (m *Manager) takeStock(ctx context.Context) (s stock, err error) {
	err = m.env.Do(ctx, func() (err error) {
		s.imports = m.tags.LocalImports()
		s.needed, err = m.tags.NeededImages()
		return err
	})
	if err == nil {
		s.ImageInventory, err = m.env.Runtime.ListImages(ctx, s.needed)
	}
	return s, err
}

func (s stock) isImport(image runtime.ListedImage) bool {
	return slices.ContainsFunc(s.imports, func(i tags.Import) bool { return i.Digest == image.Digest })
}

// unused returns the images that a prune removes. The newest image and the newest import of a repository stay, because they may be about
// to be deployed.
func (s stock) unused() []runtime.ListedImage {
	newestImage, newestImport := map[string]string{}, map[string]string{}
	for _, image := range s.Images {
		for _, name := range image.Names {
			newestImage[runtime.ImageRepository(name)] = image.Digest
		}
	}
	for _, i := range s.imports {
		newestImport[runtime.ImageRepository(i.Name)] = i.Digest
	}
	newest := slices.AppendSeq(slices.Collect(maps.Values(newestImage)), maps.Values(newestImport))
	return slices.DeleteFunc(slices.Clone(s.Images), func(image runtime.ListedImage) bool {
		return slices.Contains(newest, image.Digest) || whyNeeded(image) != ""
	})
}

// whyNeeded returns why an image must not be removed; "" if it may be.
func whyNeeded(image runtime.ListedImage) string {
	switch {
	case image.InUse:
		return "a container uses it"
	case image.Pinned:
		return "a pod, a Job or a DaemonSet needs it, now or for a rollback (see picket image list)"
	case image.FromImagesDir:
		return "its archive is in runtime.imagesDir: delete that file first"
	}
	return ""
}

// find returns the images of references or digests. It returns an error for each that is missing or needed.
func (s stock) find(refs []string) (found []runtime.ListedImage, err error) {
	for _, ref := range refs {
		digest := ref[strings.LastIndexByte(ref, '@')+1:]
		matches := func(image runtime.ListedImage) bool {
			return image.Digest == digest || slices.Contains(image.Names, runtime.NormalImage(ref))
		}
		switch i := slices.IndexFunc(s.Images, matches); {
		case i < 0:
			err = errors.Join(err, fmt.Errorf("%s: this host has no such image (see picket image list)", ref))
		case whyNeeded(s.Images[i]) != "":
			err = errors.Join(err, fmt.Errorf("%s: %s", ref, whyNeeded(s.Images[i])))
		case !slices.ContainsFunc(found, matches):
			found = append(found, s.Images[i])
		}
	}
	return found, err
}

// Remove removes the images of refs, or all unused images if there are no refs. If one of refs is missing or needed, it removes nothing.
// It returns the lines for the user, also with an error.
func (m *Manager) Remove(ctx context.Context, refs []string, dryRun bool, author string) (done []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.env.WaitAfterStart(ctx, cluster.InitialSync)
	s, err := m.takeStock(ctx)
	if err != nil {
		return nil, err
	}
	selected := s.unused()
	if len(refs) > 0 {
		selected, err = s.find(refs)
		if err != nil {
			return nil, fmt.Errorf("nothing was removed: %w", err)
		}
	}
	if len(selected) == 0 {
		done = append(done, m.env.Node.Name+" has no unused images")
	}
	if dryRun {
		for _, image := range selected {
			done = append(done, describe(image)+" would be removed from "+m.env.Node.Name)
		}
		return done, nil
	}

	var removed []string
	for _, image := range selected {
		if err = m.removeImage(ctx, s, image); err != nil {
			err = fmt.Errorf("the removal has stopped at %s: %w", describe(image), err)
			break
		}
		m.env.Log.Info("removed an image", "names", image.Names, "digest", image.Digest, "user", author)
		done, removed = append(done, describe(image)+" was removed from "+m.env.Node.Name), append(removed, image.Digest)
	}
	ctx = context.WithoutCancel(ctx) // the images are gone, even if the client is too
	err = errors.Join(err, m.env.Do(ctx, func() error { return m.tags.ForgetImports(removed, author) }))
	m.refusedBytes = 0
	if after, ok := m.report(ctx); ok {
		done = append(done, after.describeSpace())
	}
	return done, err
}

// removeImage removes an image, unless the fleet has begun to need further images since the stock was taken.
func (m *Manager) removeImage(ctx context.Context, s stock, image runtime.ListedImage) error {
	var needed []string
	if err := m.env.Do(ctx, func() (err error) { needed, err = m.tags.NeededImages(); return err }); err != nil {
		return err
	}
	for _, ref := range needed {
		if _, ok := slices.BinarySearch(s.needed, ref); !ok {
			return fmt.Errorf("%s has just become needed: run the command again", ref)
		}
	}
	return m.env.Runtime.RemoveImage(ctx, image.Digest, s.At)
}

// describe returns the tags of an image, or else its name with the digest, and its size.
func describe(image runtime.ListedImage) string {
	names := slices.DeleteFunc(slices.Clone(image.Names), func(name string) bool { return strings.Contains(name, "@") })
	if len(names) == 0 {
		names = image.Names
	}
	return strings.Join(names, " and ") + " (" + bytesize.Binary(image.Bytes) + ")"
}

func (s stock) describeSpace() string {
	if s.Capacity == 0 {
		return "the free space of containerd's disk is unknown"
	}
	return "containerd's disk has " + bytesize.Binary(s.Available) + " of " + bytesize.Binary(s.Capacity) + " free"
}
