package api

import (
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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/decodelimit"
)

// Images gives access to the images of this host, and to what is known of those of others.
type Images interface {
	// Images returns the images that the fleet's DaemonSets need, with the hosts that run them.
	Images(ctx context.Context) ([]daemonset.FleetImage, error)
	// ImagesReady returns the images that this host has and no container runs, by digest with their names.
	ImagesReady(ctx context.Context) (map[string]string, error)
	// ImagesReceived returns how much of its images this host got from where.
	ImagesReceived() []daemonset.FleetImage
	// ImagesAtRisk returns the images that several hosts are to run, of which one does, and that no registry delivers now.
	ImagesAtRisk(ctx context.Context) ([]daemonset.FleetImage, error)
	// ImportImages imports an archive to this host. size is its length in bytes, 0 if that is not known. It returns a sentence for each image, also
	// with an error.
	ImportImages(ctx context.Context, archive io.Reader, size int64, author string) ([]string, error)
	// ResolveImage returns the digest that a reference means now.
	ResolveImage(ctx context.Context, ref string) (digest string, err error)
	// PullImage makes the image with a digest present on this host. pulled is false if it was there.
	PullImage(ctx context.Context, ref, digest string) (pulled bool, err error)
}

const (
	// pathImages lists the fleet's images (GET), with the query parameter atRisk only those at risk, with received also how much hosts got from
	// where. It takes an archive for this host (POST).
	pathImages = "/picket.io/v1/images"
	// pathPull makes an image present on the hosts that a label selector selects (POST).
	pathPull = pathImages + "/pull"
	// pathReady lists the images that this host alone has ready (GET), with received also what it got of its images. Other hosts ask for them.
	pathReady = pathImages + "/ready"

	// maxArchiveBytes is the largest archive in bytes; what the disk has room for is less as a rule.
	maxArchiveBytes = 1 << 40
	// maxParallelPulls is how many hosts are asked at the same time to pull an image. Those that wait for their turn have more sources.
	maxParallelPulls = 64
	// pullTimeout bounds the time that a host may take to pull an image.
	pullTimeout = time.Hour
	// uploadIdleTimeout is how long a client may send nothing of its archive.
	uploadIdleTimeout = 2 * time.Minute
)

func isImagesPath(path string) bool { return path == pathImages || path == pathPull }

func (s *Server) serveImages(w http.ResponseWriter, c *call) error {
	switch {
	case c.Method == http.MethodGet && c.URL.Path != pathPull:
		return s.listImages(w, c)
	case c.Method != http.MethodPost || c.URL.Path == pathReady:
		w.Header().Set("Allow", map[string]string{pathImages: "GET, POST", pathPull: http.MethodPost, pathReady: http.MethodGet}[c.URL.Path])
		return apierrors.NewMethodNotSupported(schema.GroupResource{Resource: c.URL.Path}, strings.ToLower(c.Method))
	case c.user.role < admin:
		return c.errForbiddenPath(admin)
	}
	if _, err := c.createOptions(); err != nil {
		return err
	}
	if c.dryRun {
		return apierrors.NewBadRequest("dryRun is not served here")
	}
	release, ok := s.longRunning.Acquire(c.user.realUser().name)
	if !ok {
		return apierrors.NewTooManyRequests("Too many requests, please try again later.", 1)
	}
	defer release()
	setDeadlines(w, time.Time{}, time.Time{})
	if c.URL.Path == pathPull {
		return s.servePull(w, c)
	}
	size := max(c.ContentLength, 0)
	if text := c.URL.Query().Get("size"); text != "" { // client-go sends a file without its length
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 0 || n > maxArchiveBytes {
			return apierrors.NewBadRequest(fmt.Sprintf("the query parameter size is no number of bytes up to %d: %q", int64(maxArchiveBytes), text))
		}
		size = n
	}
	body := &idleTimeoutReader{http.MaxBytesReader(w, c.Body, maxArchiveBytes), http.NewResponseController(w)}
	done, err := s.images.ImportImages(c.Context(), body, size, c.user.realUser().name)
	if err != nil {
		return apierrors.NewBadRequest(strings.Join(append(done, "cannot import the archive: "+err.Error()), "; "))
	}
	writeSuccess(w, strings.Join(done, "\n"))
	return nil
}

func writeSuccess(w http.ResponseWriter, done string) {
	response.JSON(w, http.StatusOK, metav1.Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: metav1.StatusSuccess, Message: done, Code: http.StatusOK,
	})
}

// idleTimeoutReader reads a body of any length, as long as the client goes on sending. Between reads there is no deadline: the server looks then
// whether the client leaves, and would end the request at the deadline, while the images are unpacked.
type idleTimeoutReader struct {
	io.Reader
	deadlines *http.ResponseController
}

func (b *idleTimeoutReader) Read(p []byte) (int, error) {
	_ = b.deadlines.SetReadDeadline(time.Now().Add(uploadIdleTimeout)) // unsupported only by test recorders
	defer func() { _ = b.deadlines.SetReadDeadline(time.Time{}) }()
	return b.Reader.Read(p)
}

// PulledImage is a line of the answer to a request to pull an image: how it went on one host.
type PulledImage struct {
	Host   string `json:"host"`
	Digest string `json:"digest"`
	Pulled bool   `json:"pulled"` // it was not there before
	Error  string `json:"error,omitempty"`
}

// servePull has the selected hosts pull an image, all the same one. It answers with a line for each host as soon as that is done. Another host that
// forwards such a request means this host alone.
func (s *Server) servePull(w http.ResponseWriter, c *call) error {
	query := c.URL.Query()
	ref, digest := query.Get("image"), query.Get("digest")
	if ref == "" {
		return apierrors.NewBadRequest("the query parameter image is needed")
	}
	if c.user.forwardedBy != "" {
		pulled, err := s.images.PullImage(c.Context(), ref, digest)
		if err != nil {
			return apierrors.NewInternalError(err)
		}
		response.JSON(w, http.StatusOK, PulledImage{Host: s.node, Digest: digest, Pulled: pulled})
		return nil
	}
	if err := decodelimit.Selector(query.Get("hosts")); err != nil {
		return apierrors.NewBadRequest("the query parameter hosts: " + err.Error())
	}
	selector, err := labels.Parse(query.Get("hosts"))
	if err != nil {
		return apierrors.NewBadRequest("the query parameter hosts is no label selector: " + err.Error())
	}
	nodes := s.cache.List(corev1.Resource("nodes"), "", selector, nil)
	if len(nodes) == 0 {
		return apierrors.NewBadRequest(fmt.Sprintf("no host has the labels %s", selector))
	}
	if digest, err = s.images.ResolveImage(c.Context(), ref); err != nil {
		return apierrors.NewBadRequest(fmt.Sprintf("%s cannot find out what %s means: %v", s.node, ref, err))
	}
	lines := make(chan PulledImage)
	go func() {
		defer close(lines)
		var group errgroup.Group
		group.SetLimit(maxParallelPulls)
		for _, node := range nodes {
			group.Go(func() error {
				lines <- s.pullOnHost(c, node.GetName(), ref, digest)
				return nil
			})
		}
		_ = group.Wait() // errors are in the lines
	}()
	w.Header().Set("Content-Type", response.MediaJSON)
	w.WriteHeader(http.StatusOK)
	for line := range lines { // to the end, also when the client is gone: then the pulls end soon
		if text, err := json.Marshal(line); err == nil {
			_ = response.Flush(w, append(text, '\n'), stream.IdleTimeout)
		}
	}
	return nil
}

// pullOnHost has one host pull an image.
func (s *Server) pullOnHost(c *call, node, ref, digest string) PulledImage {
	done := PulledImage{Host: node, Digest: digest}
	var err error
	if node == s.node {
		done.Pulled, err = s.images.PullImage(c.Context(), ref, digest)
	} else {
		var answer []byte
		answer, err = s.hosts.do(c, node, hostRequest{
			method: http.MethodPost, path: pathPull, query: url.Values{"image": {ref}, "digest": {digest}}, timeout: pullTimeout,
		})
		if err == nil {
			err = json.Unmarshal(answer, &done)
		}
	}
	if err != nil {
		done.Error = err.Error()
	}
	return done
}
