package api

import (
	"encoding/json"
	"reflect"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
)

// rowEncoder encodes Table rows with metadata-only objects. `kubectl get pods -A` reads 100,000 rows in a large fleet. The pods of a
// DaemonSet differ in only a few fields, so the encoding of the other fields is reused until they change.
type rowEncoder struct {
	shared, next metav1.ObjectMeta
	encoded      []byte // shared, without its opening brace
	row          []byte
}

// encode returns a row. It is valid until the next call.
func (e *rowEncoder) encode(cells []any, obj cache.Object) ([]byte, error) {
	meta := obj.(metav1.ObjectMetaAccessor).GetObjectMeta().(*metav1.ObjectMeta) // holds for all Kubernetes types
	e.next = *meta
	e.next.Name, e.next.UID, e.next.ResourceVersion, e.next.CreationTimestamp = "", "", "", metav1.Time{}
	if e.encoded == nil || !reflect.DeepEqual(&e.next, &e.shared) {
		encoded, err := json.Marshal(&e.next)
		if err != nil {
			return nil, err
		}
		e.shared, e.encoded = e.next, encoded[1:]
	}
	b := append(e.row[:0], `{"cells":[`...)
	for i, cell := range cells {
		if i > 0 {
			b = append(b, ',')
		}
		switch cell := cell.(type) {
		case string:
			b = appendString(b, cell)
		case int64:
			b = strconv.AppendInt(b, cell, 10)
		default:
			encoded, err := json.Marshal(cell)
			if err != nil {
				return nil, err
			}
			b = append(b, encoded...)
		}
	}
	b = append(b, `],"object":{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"name":`...)
	b = appendString(b, meta.Name)
	b = append(b, `,"uid":`...)
	b = appendString(b, string(meta.UID))
	b = append(b, `,"resourceVersion":`...)
	b = appendString(b, meta.ResourceVersion)
	if !meta.CreationTimestamp.IsZero() {
		b = append(b, `,"creationTimestamp":"`...)
		b = append(meta.CreationTimestamp.UTC().AppendFormat(b, time.RFC3339), '"')
	}
	if len(e.encoded) > 1 {
		b = append(b, ',')
	}
	e.row = append(append(b, e.encoded...), "}}\n"...)
	return e.row, nil
}

// appendString appends a string as JSON.
func appendString(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(s) // it never fails
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), s...), '"')
}
