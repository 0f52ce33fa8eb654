package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/api/internal/limit"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// Handlers read a body only with call.readBody, after authorization. It enforces the limits per document (package decodelimit) and across
// requests (limit.Bodies).

const (
	// maxViewerBody bounds the body of viewers and pods. They send only reviews, Events and a pod's own Node.
	maxViewerBody = 64 << 10
	// decodeWait is how long a request waits until the bodies of earlier requests have been processed.
	decodeWait = 20 * time.Second
)

// readBody reads the request's body, which is one object, patch or set of options.
func (c *call) readBody(w http.ResponseWriter) ([]byte, error) {
	return c.readBodyWithLimits(w, decodelimit.Object)
}

func (c *call) readBodyWithLimits(w http.ResponseWriter, limits decodelimit.Limits) ([]byte, error) {
	size := limits.Bytes
	if c.user.role < operator {
		size = maxViewerBody
	}
	body, err := io.ReadAll(c.memory.Reader(http.MaxBytesReader(unwrapWriter(w), c.Body, int64(size))))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("limit is %d", size))
	case errors.Is(err, limit.ErrBusy):
		return nil, apierrors.NewTooManyRequests(err.Error(), 1)
	case err != nil:
		return nil, apierrors.NewBadRequest("cannot read the request body: " + err.Error())
	case len(body) == 0:
		return body, nil
	}
	media := types.PatchType(mediaType(c.Header.Get("Content-Type")))
	isYAML := (media == mediaYAML || media == types.ApplyYAMLPatchType) && !json.Valid(body)
	expanded := len(body) + c.objectSize
	if (isYAML && bytes.ContainsRune(body, '*')) || (media == types.JSONPatchType && mayHaveCopyOp(body)) {
		expanded = limits.Bytes
	}
	ctx, cancel := context.WithTimeout(c.Context(), decodeWait)
	defer cancel()
	if err := c.memory.AcquireDecode(ctx, expanded); err != nil {
		return nil, apierrors.NewTooManyRequests(err.Error(), 1)
	}
	switch {
	case isYAML:
		err = checkYAML(body, limits)
	case media != mediaProtobuf || json.Valid(body): // boundedProtobuf knows the type
		err = limits.JSON(body)
	}
	if err != nil {
		return nil, apierrors.NewBadRequest("cannot decode the request body: " + err.Error())
	}
	return body, nil
}

// unwrapWriter returns net/http's own writer. With a wrapper, MaxBytesReader closes the connection before the client reads the response.
func unwrapWriter(w http.ResponseWriter) http.ResponseWriter {
	for {
		around, ok := w.(interface{ Unwrap() http.ResponseWriter })
		if !ok {
			return w
		}
		w = around.Unwrap()
	}
}

func mayHaveCopyOp(patch []byte) bool {
	return bytes.Contains(patch, []byte(`"copy"`)) || bytes.Contains(patch, []byte(`\u00`))
}

func checkYAML(body []byte, limits decodelimit.Limits) error {
	if err := limits.YAML(body); err != nil {
		return err
	}
	converted, _ := yaml.YAMLToJSON(body) // the decoder reports the error
	return limits.JSON(converted)
}

// targetObjectSize returns the encoded size of the object that an update or a patch changes, and 0 for other requests.
func (c *call) targetObjectSize(objects *cache.Cache) int {
	if c.resource == nil || (c.verb != verbUpdate && c.verb != verbPatch) {
		return 0
	}
	obj, _ := objects.Get(c.resource.storedAs().GroupResource(), c.namespace, c.name)
	return cache.SizeOf(obj)
}
