package api

import (
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api/internal/response"
)

//go:generate ../../scripts/openapi/generate

// openAPIFiles holds one gzipped OpenAPI v3 document per group version: openapi/api_v1.json.gz, openapi/apis_apps_v1.json.gz. They
// stay compressed in memory, and on the wire for clients that accept gzip.
//
//go:embed openapi/*.json.gz
var openAPIFiles embed.FS

// OpenAPIPath returns the path of a group version's document below /openapi/v3: "api/v1", "apis/apps/v1".
func OpenAPIPath(gv schema.GroupVersion) string {
	if gv.Group == "" {
		return "api/" + gv.Version
	}
	return "apis/" + gv.Group + "/" + gv.Version
}

// OpenAPIFile returns the name of the embedded file for a path of OpenAPIPath.
func OpenAPIFile(path string) string { return strings.ReplaceAll(path, "/", "_") + ".json.gz" }

type openAPIDocument struct {
	file string // in openAPIFiles
	size int64  // gzipped
	hash string // of the gzipped bytes; part of the document's URL, so that clients can cache it
}

// openAPIDocuments returns the documents by path.
var openAPIDocuments = sync.OnceValue(func() map[string]openAPIDocument {
	documents := map[string]openAPIDocument{}
	for _, gv := range groupVersions() {
		doc := openAPIDocument{file: "openapi/" + OpenAPIFile(OpenAPIPath(gv))}
		sum := sha256.New()
		gz, err := doc.open()
		if err == nil {
			doc.size, err = io.Copy(sum, gz)
		}
		if err != nil {
			continue // a test checks that every group version has a document
		}
		doc.hash = strings.ToUpper(hex.EncodeToString(sum.Sum(nil)))
		documents[OpenAPIPath(gv)] = doc
	}
	return documents
})

// open opens the embedded gzipped document without copying it to the heap.
func (d openAPIDocument) open() (io.ReadSeeker, error) {
	file, err := openAPIFiles.Open(d.file)
	if err != nil {
		return nil, err
	}
	return file.(io.ReadSeeker), nil // embed guarantees io.Seeker
}

// openAPI handles /openapi/v3 (path "") and /openapi/v3/<path>.
func openAPI(path string) http.HandlerFunc {
	if path == "" {
		return openAPIIndex
	}
	return func(w http.ResponseWriter, r *http.Request) {
		doc, ok := openAPIDocuments()[path]
		switch {
		case !ok:
			response.Error(w, response.ErrNoSuchPath())
		case !acceptsJSON(r.Header.Get("Accept")):
			response.Error(w, response.ErrNotAcceptable())
		default:
			doc.serve(w, r)
		}
	}
}

func openAPIIndex(w http.ResponseWriter, _ *http.Request) {
	type entry struct {
		ServerRelativeURL string `json:"serverRelativeURL"`
	}
	paths := map[string]entry{}
	for path, doc := range openAPIDocuments() {
		paths[path] = entry{"/openapi/v3/" + path + "?hash=" + doc.hash}
	}
	response.JSON(w, http.StatusOK, map[string]any{"paths": paths})
}

// serve sends the document. A URL with the current hash can be cached forever; a URL with an old hash redirects.
func (d openAPIDocument) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	if hash := r.URL.Query().Get("hash"); hash != "" {
		if hash != d.hash {
			query := r.URL.Query()
			query.Set("hash", d.hash)
			http.Redirect(w, r, r.URL.Path+"?"+query.Encode(), http.StatusMovedPermanently)
			return
		}
		h.Set("Cache-Control", "public, immutable")
		h.Set("Expires", time.Now().AddDate(1, 0, 0).UTC().Format(http.TimeFormat))
	}
	gz, err := d.open()
	if err != nil {
		response.Error(w, err)
		return
	}
	h.Set("Content-Type", response.MediaJSON)
	h.Set("Vary", "Accept, Accept-Encoding")
	if acceptsGzip(r.Header.Get("Accept-Encoding")) {
		h.Set("ETag", strconv.Quote(d.hash))
		h.Set("Content-Encoding", "gzip")
		h.Set("Content-Length", strconv.FormatInt(d.size, 10))
		http.ServeContent(w, r, "", time.Time{}, gz)
		return
	}
	d.servePlain(w, r, gz)
}

// servePlain serves clients that do not accept gzip.
func (d openAPIDocument) servePlain(w http.ResponseWriter, r *http.Request, gz io.Reader) {
	etag := strconv.Quote(d.hash + "-identity")
	w.Header().Set("ETag", etag)
	if r.Header.Get("If-None-Match") == etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	plain, err := gzip.NewReader(gz)
	if err != nil {
		response.Error(w, err)
		return
	}
	_, _ = io.Copy(w, plain) // fails only when the client is gone: a test reads every document to its end
}

// acceptsJSON reports whether an Accept header allows plain JSON.
func acceptsJSON(accept string) bool {
	if accept == "" {
		return true
	}
	for clause := range strings.SplitSeq(accept, ",") {
		switch media, _, _ := mime.ParseMediaType(clause); media {
		case response.MediaJSON, "application/*", "*/*":
			return true
		}
	}
	return false
}

// acceptsGzip reports whether an Accept-Encoding header allows gzip.
func acceptsGzip(encodings string) bool {
	for clause := range strings.SplitSeq(encodings, ",") {
		coding, params, err := mime.ParseMediaType(clause)
		if err != nil || (coding != "gzip" && coding != "*") {
			continue
		}
		q, err := strconv.ParseFloat(params["q"], 64)
		return err != nil || q > 0
	}
	return false
}

// readOpenAPISchemas decodes the schemas of a group version's embedded document.
func readOpenAPISchemas[T any](path string) (map[string]T, error) {
	file, err := openAPIFiles.Open("openapi/" + OpenAPIFile(path))
	if err != nil {
		return nil, err
	}
	plain, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	var document struct {
		Components struct{ Schemas map[string]T }
	}
	err = json.NewDecoder(plain).Decode(&document)
	return document.Components.Schemas, err
}
