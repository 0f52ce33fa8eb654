package api

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/picketd/picket/agent/api/internal/response"
)

// mediaOpenAPIV2 is the only OpenAPI v2 media type that kubectl reads. kubectl requests it with an "@" before v1.0, which is not a valid
// Content-Type; Kubernetes responds with this spelling.
const mediaOpenAPIV2 = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"

// openAPIV2 sends kubectl an empty document, {"swagger": "2.0"} as protobuf. kubectl requests it when a manifest has a kind that the v3
// documents lack. It then reports the unknown kind and applies the rest of the file; without a response it refuses the whole file. Other
// clients, such as Terraform, get the types as JSON.
func openAPIV2(w http.ResponseWriter, r *http.Request) {
	accept := r.Header.Get("Accept")
	switch {
	case strings.Contains(accept, "proto-openapi.spec.v2"):
		w.Header().Set("Content-Type", mediaOpenAPIV2)
		_, _ = w.Write([]byte("\x0a\x032.0")) // field 1 of openapi.v2.Document, 3 bytes
	case acceptsJSON(accept):
		serveOpenAPIV2(w, r)
	default:
		response.Error(w, response.ErrNotAcceptable())
	}
}

func serveOpenAPIV2(w http.ResponseWriter, r *http.Request) {
	gz, err := openAPIV2JSON()
	if err != nil {
		response.Error(w, err)
		return
	}
	w.Header().Set("Content-Type", response.MediaJSON)
	w.Header().Set("Vary", "Accept, Accept-Encoding")
	if acceptsGzip(r.Header.Get("Accept-Encoding")) {
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write(gz) // the client is gone when this fails
		return
	}
	if plain, err := gzip.NewReader(bytes.NewReader(gz)); err == nil { // cannot fail: openAPIV2JSON compressed it
		_, _ = io.Copy(w, plain)
	}
}

// openAPIV2JSON builds the gzipped document from the types of all v3 documents. Few clients need it, so it is built on first use.
var openAPIV2JSON = sync.OnceValues(func() ([]byte, error) {
	definitions, err := openAPIDefinitions()
	if err != nil {
		return nil, err
	}
	var gz bytes.Buffer
	w := gzip.NewWriter(&gz)
	err = json.NewEncoder(w).Encode(map[string]any{
		"swagger": "2.0", "info": map[string]any{"title": "picket", "version": "v1"}, "paths": map[string]any{}, "definitions": definitions,
	})
	err = errors.Join(err, w.Close())
	return gz.Bytes(), err
})

func openAPIDefinitions() (map[string]any, error) {
	definitions := map[string]any{}
	for path := range openAPIDocuments() {
		schemas, err := readOpenAPISchemas[any](path)
		if err != nil {
			return nil, err
		}
		for name, schema := range schemas {
			definitions[name] = schemaV2(schema)
		}
	}
	return definitions, nil
}

// schemaV2 converts a v3 schema. v3 wraps a reference with a default value in allOf; v2 has the bare reference. Union types (IntOrString
// and Quantity) become strings.
func schemaV2(v any) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = schemaV2(v[i])
		}
	case map[string]any:
		if all, ok := v["allOf"].([]any); ok && len(all) == 1 {
			if only, ok := all[0].(map[string]any); ok && only["$ref"] != nil {
				v["$ref"] = only["$ref"]
				delete(v, "allOf")
				delete(v, "default")
			}
		}
		if v["oneOf"] != nil {
			delete(v, "oneOf")
			v["type"] = "string"
		}
		for key := range v {
			if ref, ok := v[key].(string); ok && key == "$ref" {
				v[key] = strings.Replace(ref, "#/components/schemas/", "#/definitions/", 1)
			} else {
				v[key] = schemaV2(v[key])
			}
		}
	}
	return v
}
