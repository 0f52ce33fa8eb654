package lab

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/client"

	"github.com/picketd/picket/runtime/runtimetest"
)

// Boot starts the network and containerd of every host, but no agent, and imports busybox. With Launch, it separates the cost of the
// agents' start from that of the lab.
func (l *Lab) Boot(ctx context.Context) error {
	if l.lock == nil {
		return errForeign
	}
	image, err := runtimetest.Image{}.Build()
	if err != nil {
		return err
	}
	file := filepath.Join(l.Dir, "busybox.tar")
	if err := runtimetest.WriteArchive(file, "docker.io/library/busybox:latest", image); err != nil {
		return err
	}
	archive, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return forEachHostLimited(l.Hosts, func(h *Host) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := h.boot(ctx); err != nil {
			return err
		}
		c, err := h.containerd.Client(h.containerdNamespace())
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		return importImages(ctx, c, archive)
	})
}

func importImages(ctx context.Context, c *client.Client, archive []byte) error {
	images, err := c.Import(ctx, bytes.NewReader(archive))
	if err != nil {
		return fmt.Errorf("cannot import images: %w", err)
	}
	for _, image := range images {
		if err := client.NewImage(c, image).Unpack(ctx, ""); err != nil {
			return fmt.Errorf("cannot unpack %s: %w", image.Name, err)
		}
	}
	return nil
}

// Launch starts all agents at once. Unlike Start, it does not wait until they are ready.
func (l *Lab) Launch(ctx context.Context) error {
	return forEachHost(l.Hosts, func(h *Host) error {
		_, err := h.launchAgent(ctx, nil)
		return err
	})
}
