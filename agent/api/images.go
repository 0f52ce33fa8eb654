package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// Images gives access to the images of this host and to the known state of images on other hosts.
type Images interface {
	// Images returns the images that the fleet's DaemonSets need, with the hosts that run them.
	Images(ctx context.Context) ([]whyinfo.FleetImage, error)
	// ImagesReady returns the names, by digest, of the images on this host that no container uses.
	ImagesReady(ctx context.Context) (map[string]string, error)
	// ImagesReceived returns how much of each image this host downloaded from which kind of source.
	ImagesReceived() []whyinfo.FleetImage
	// ImagesAtRisk returns the images that several hosts should run, only one host runs, and no registry currently serves.
	ImagesAtRisk(ctx context.Context) ([]whyinfo.FleetImage, error)
	// ImportImages imports an archive on this host. size is its length in bytes, or 0 if unknown. It returns a message for each imported
	// image, even on error.
	ImportImages(ctx context.Context, archive io.Reader, size int64, author string) ([]string, error)
	// ResolveImage returns the current digest of a reference.
	ResolveImage(ctx context.Context, ref string) (digest string, err error)
	// PullImage ensures that the image with a digest is present on this host. pulled is false if it already was.
	PullImage(ctx context.Context, ref, digest string) (pulled bool, err error)
}

const (
	// maxArchiveBytes bounds an archive. The free disk space is usually the tighter limit.
	maxArchiveBytes = 1 << 40
	// maxParallelPulls bounds the hosts that pull an image at once. Later hosts have more peers to pull from.
	maxParallelPulls = 64
	// pullTimeout bounds the time that a host may take to pull an image.
	pullTimeout = time.Hour
	// uploadIdleTimeout bounds a pause in the upload of an archive.
	uploadIdleTimeout = 2 * time.Minute
)

// fleetImages lists, imports and pulls images, on this host and on other hosts.
type fleetImages struct {
	*hostClient
	local Images
}

// imageTransfer returns the handler of an import or a pull. These have no deadline and no dry run.
func imageTransfer(serve func(*fleetImages, http.ResponseWriter, *call) error) func(*Server, http.ResponseWriter, *call) error {
	return func(s *Server, w http.ResponseWriter, c *call) error {
		if _, err := c.createOptions(); err != nil {
			return err
		}
		if c.dryRun {
			return apierrors.NewBadRequest("dryRun is not supported for this request")
		}
		release, err := acquireSlot(s.slots.longRunning, c)
		if err != nil {
			return err
		}
		defer release()
		setDeadlines(w, time.Time{}, time.Time{})
		defer s.certificates.cancelOnWithdrawal(c)()
		return serve(&s.images, w, c)
	}
}

// serveImport imports an archive on this host.
func (f *fleetImages) serveImport(w http.ResponseWriter, c *call) error {
	size := max(c.ContentLength, 0)
	if text := c.URL.Query().Get("size"); text != "" { // client-go sends a file without its length
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 0 || n > maxArchiveBytes {
			return apierrors.NewBadRequest(fmt.Sprintf("the query parameter size must be a number of bytes from 0 to %d, not %q", int64(maxArchiveBytes), text))
		}
		size = n
	}
	body := &idleTimeoutReader{http.MaxBytesReader(w, c.Body, maxArchiveBytes), http.NewResponseController(w)}
	done, err := f.local.ImportImages(c.Context(), body, size, c.user.realUser().name)
	if err != nil {
		err = cmp.Or(c.lostPermission(), err)
		return apierrors.NewBadRequest(strings.Join(append(done, "cannot import the archive: "+err.Error()), "; "))
	}
	response.JSON(w, http.StatusOK, successStatus(http.StatusOK, strings.Join(done, "\n"), nil))
	return nil
}

// idleTimeoutReader reads a body of any length while the client keeps sending. It clears the deadline between reads: otherwise the server's
// background read, which detects disconnects, would time out and cancel the request while the images are unpacked.
type idleTimeoutReader struct {
	io.Reader
	deadlines *http.ResponseController
}

func (b *idleTimeoutReader) Read(p []byte) (int, error) {
	_ = b.deadlines.SetReadDeadline(time.Now().Add(uploadIdleTimeout)) // unsupported only by test recorders
	defer func() { _ = b.deadlines.SetReadDeadline(time.Time{}) }()
	return b.Reader.Read(p)
}

// PulledImage is one line of the response to an image pull: the result on one host.
type PulledImage struct {
	Host   string `json:"host"`
	Digest string `json:"digest"`
	Pulled bool   `json:"pulled"` // false if the image was already present
	Error  string `json:"error,omitempty"`
}

// servePull makes the selected hosts pull the same digest, and streams one line per host. A forwarded request affects only this host.
func (f *fleetImages) servePull(w http.ResponseWriter, c *call) error {
	query := c.URL.Query()
	ref, digest := query.Get("image"), query.Get("digest")
	if ref == "" {
		return apierrors.NewBadRequest("the query parameter image is required")
	}
	if c.user.forwardedBy != "" {
		pulled, err := f.local.PullImage(c.Context(), ref, digest)
		if err != nil {
			return apierrors.NewInternalError(err)
		}
		response.JSON(w, http.StatusOK, PulledImage{Host: f.node, Digest: digest, Pulled: pulled})
		return nil
	}
	if err := decodelimit.Selector(query.Get("hosts")); err != nil {
		return apierrors.NewBadRequest("invalid query parameter hosts: " + err.Error())
	}
	selector, err := labels.Parse(query.Get("hosts"))
	if err != nil {
		return apierrors.NewBadRequest("the query parameter hosts is not a valid label selector: " + err.Error())
	}
	nodes := f.cache.List(corev1.Resource("nodes"), "", selector, nil)
	if len(nodes) == 0 {
		return apierrors.NewBadRequest(fmt.Sprintf("no host matches the selector %s", selector))
	}
	digest, err = f.local.ResolveImage(c.Context(), ref)
	if err != nil {
		return apierrors.NewBadRequest(fmt.Sprintf("%s cannot resolve the image %s to a digest: %v", f.node, ref, err))
	}
	lines := make(chan PulledImage)
	go func() {
		defer close(lines)
		var group errgroup.Group
		group.SetLimit(maxParallelPulls)
		for _, node := range nodes {
			group.Go(func() error {
				lines <- f.pullOnHost(c, node.GetName(), ref, digest)
				return nil
			})
		}
		_ = group.Wait() // errors are in the lines
	}()
	w.Header().Set("Content-Type", response.MediaJSON)
	w.WriteHeader(http.StatusOK)
	for line := range lines { // drain even if the client has disconnected, which cancels the pulls
		if text, err := json.Marshal(line); err == nil {
			_ = response.Flush(w, append(text, '\n'), stream.IdleTimeout)
		}
	}
	return nil
}

func (f *fleetImages) pullOnHost(c *call, node, ref, digest string) PulledImage {
	done := PulledImage{Host: node, Digest: digest}
	var err error
	if node == f.node {
		done.Pulled, err = f.local.PullImage(c.Context(), ref, digest)
	} else {
		var answer []byte
		answer, err = f.do(c, node, hostRequest{
			method: http.MethodPost, path: route.ImagesPull, query: url.Values{"image": {ref}, "digest": {digest}}, timeout: pullTimeout,
		})
		if err == nil {
			err = json.Unmarshal(answer, &done)
		}
	}
	if err != nil {
		done.Error = cmp.Or(c.lostPermission(), err).Error()
	}
	return done
}

// servePushed reports whether the tags of a DaemonSet were pushed again.
func (s *Server) servePushed(w http.ResponseWriter, c *call) error {
	pushed, err := s.findPushed(c.Context(), c.workloadName())
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, pushed)
	return nil
}
