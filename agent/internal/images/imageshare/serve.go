package imageshare

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

const (
	// maxUploads limits concurrent uploads for all images together. They share Config.UploadSpeed.
	maxUploads  = 8
	uploadBurst = 1 << 20
	// uploadBuffer is the size of one read from containerd.
	uploadBuffer = 512 << 10
	// stallTimeout is how long a client may read nothing; minUploadSpeed is the lowest average speed, in bytes per second.
	stallTimeout   = 30 * time.Second
	minUploadSpeed = 64 << 10
)

// ServeReport tells another host where it can get an image.
func (x *Exchange) ServeReport(w http.ResponseWriter, r *http.Request) {
	from, err := x.config.Caller(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	var rep report
	err = json.NewDecoder(http.MaxBytesReader(w, r.Body, maxReport)).Decode(&rep)
	if err == nil {
		err = rep.validate()
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	controller := http.NewResponseController(w)
	_ = controller.SetWriteDeadline(time.Now().Add(longPollTimeout + stallTimeout)) // fails with a test's recorder
	var a trackerResponse
	if rep.Wait {
		w.WriteHeader(http.StatusOK)
		_ = controller.Flush() // the other host sees that this one is alive
		a = x.tracker.awaitSources(r.Context(), from, &rep)
	} else if !x.tracker.handleReport(from, &rep) {
		a.Later = retryAfterSeconds
	}
	_ = json.NewEncoder(w).Encode(a) // the client retries if the response is lost
}

// awaitGrant is Config.May, repeated for less than a second: the request for a new pod's image can arrive before the pod does.
func (x *Exchange) awaitGrant(ctx context.Context, node string, repositories []string) bool {
	const firstPause, lastPause = 50 * time.Millisecond, 400 * time.Millisecond
	for pause := firstPause; !x.config.May(node, repositories); pause *= 2 {
		if pause > lastPause {
			return false
		}
		if !chans.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}

// ServeBlob sends a part of an image.
func (x *Exchange) ServeBlob(w http.ResponseWriter, r *http.Request) {
	from, err := x.config.Caller(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	defer x.uploads.Add(-1)
	if x.uploads.Add(1) > maxUploads {
		http.Error(w, "too many hosts are downloading images from this host", http.StatusTooManyRequests)
		return
	}
	digest := r.PathValue("digest")
	b, err := x.config.Blob(r.Context(), digest)
	switch {
	case errors.Is(err, runtime.ErrNotFound):
		http.Error(w, "blob "+digest+" not found on this host", http.StatusNotFound)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer b.Close()
	if !x.awaitGrant(r.Context(), from, b.Repositories) {
		x.config.Log.Info("rejected a request for an image blob that no pod on the requesting host may use", "host", from, "digest", digest, "repositories", strings.Join(b.Repositories, " "))
		http.Error(w, fmt.Sprintf("no pod on %s uses an image with %s", from, digest), http.StatusForbidden)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	section := io.NewSectionReader(b, 0, b.Size)
	http.ServeContent(w, r, "", time.Time{}, &upload{
		ctx: r.Context(), x: x, controller: http.NewResponseController(w), section: section, buffer: bufio.NewReaderSize(section, uploadBuffer),
		deadline: time.Now().Add(stallTimeout + time.Duration(b.Size/minUploadSpeed)*time.Second),
	})
}

// upload reads a blob, throttled by the exchange's rate limiter.
type upload struct {
	ctx        context.Context
	x          *Exchange
	controller *http.ResponseController
	section    *io.SectionReader
	buffer     *bufio.Reader
	deadline   time.Time // for the whole blob
}

func (u *upload) Seek(offset int64, whence int) (int64, error) {
	at, err := u.section.Seek(offset, whence)
	u.buffer.Reset(u.section)
	return at, err
}

func (u *upload) Read(p []byte) (int, error) {
	n, err := u.buffer.Read(p[:min(len(p), uploadBurst)])
	if n > 0 {
		if err := u.x.limiter.WaitN(u.ctx, n); err != nil {
			return 0, err
		}
		deadline := time.Now().Add(stallTimeout)
		deadline = instant.Min(deadline, u.deadline)
		_ = u.controller.SetWriteDeadline(deadline) // fails with a test's recorder
		u.x.served.Add(int64(n))
	}
	return n, err
}
