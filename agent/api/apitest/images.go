package apitest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Images implements api.Images for one host. It starts without images. The reference "absent" cannot be resolved.
type Images struct {
	mu  sync.Mutex
	has map[string]bool // by digest
}

func (*Images) Images(context.Context) ([]whyinfo.FleetImage, error) {
	return []whyinfo.FleetImage{{Reference: "busybox", DaemonSets: []string{"default/web"}}}, nil
}

// ImagesReady returns the pulled images.
func (i *Images) ImagesReady(context.Context) (map[string]string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	ready := map[string]string{}
	for digest := range i.has {
		ready[digest] = strings.TrimPrefix(digest, "sha256:")
	}
	return ready, nil
}

// ImagesReceived returns two images, of which the fleet uses one.
func (*Images) ImagesReceived() []whyinfo.FleetImage {
	received := []whyinfo.ReceivedImage{{Host: "host-01", FromHosts: 2, FromRegistries: 1}}
	return []whyinfo.FleetImage{{Reference: "busybox:latest", Digest: "sha256:busybox", Received: received}, {Reference: "old", Digest: "sha256:old", Received: received}}
}

// ImagesAtRisk returns the image "app".
func (*Images) ImagesAtRisk(context.Context) ([]whyinfo.FleetImage, error) {
	return []whyinfo.FleetImage{{Reference: "app", Digest: "sha256:app", DaemonSets: []string{"default/web"}, Running: []string{"host-01"}, Registry: "it refuses"}}, nil
}

// ImportImages accepts any text except "{}" as an archive.
func (*Images) ImportImages(_ context.Context, archive io.Reader, size int64, author string) ([]string, error) {
	text, err := io.ReadAll(archive)
	if err != nil || string(text) == "{}" {
		return nil, errors.Join(errors.New("this is no archive"), err)
	}
	return []string{fmt.Sprintf("%s of %d bytes by %s", text, size, author)}, nil
}

func (*Images) ResolveImage(_ context.Context, ref string) (string, error) {
	if ref == "absent" {
		return "", errors.New("not found")
	}
	return "sha256:" + ref, nil
}

func (i *Images) PullImage(_ context.Context, _, digest string) (pulled bool, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.has == nil {
		i.has = map[string]bool{}
	}
	pulled = !i.has[digest]
	i.has[digest] = true
	return pulled, nil
}
