package response

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// MediaJSON is the Content-Type of JSON.
const MediaJSON = "application/json"

// Start sends the header of a response that must not be cached.
func Start(w http.ResponseWriter, code int, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-cache, private")
	w.WriteHeader(code)
}

// JSON sends v.
func JSON(w http.ResponseWriter, code int, v any) {
	Start(w, code, MediaJSON)
	_ = json.NewEncoder(w).Encode(v) // the client is gone when this fails
}

// Error sends an error as a metav1.Status.
func Error(w http.ResponseWriter, err error) {
	status := StatusOf(err)
	if status.Details != nil && status.Details.RetryAfterSeconds > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(status.Details.RetryAfterSeconds)))
	}
	JSON(w, int(status.Code), status)
}

// maxWarnings bounds the Warning headers of one response: clients limit the size of headers.
const maxWarnings = 64

// Warn adds Warning headers, which kubectl prints as "Warning: text".
func Warn(w http.ResponseWriter, texts []string) {
	for i, text := range texts {
		if i == maxWarnings {
			text = fmt.Sprintf("%d more warnings are not shown", len(texts)-i)
		}
		header, err := utilnet.NewWarningHeader(http.StatusOK+99, "-", strings.ToValidUTF8(strings.Map(controlToSpace, text), "?"))
		if err == nil {
			w.Header().Add("Warning", header)
		}
		if i == maxWarnings {
			return
		}
	}
}

// Relay adds the warnings of another host's response.
func Relay(w http.ResponseWriter, from http.Header) {
	warnings, _ := utilnet.ParseWarningHeaders(from.Values("Warning")) // malformed headers are skipped
	texts := make([]string, len(warnings))
	for i, warning := range warnings {
		texts[i] = warning.Text
	}
	Warn(w, texts)
}

// DropRepeatedWarnings keeps only the first of equal warnings.
func DropRepeatedWarnings(w http.ResponseWriter) {
	all, seen := w.Header().Values("Warning"), map[string]bool{}
	w.Header().Del("Warning")
	for _, warning := range all {
		if !seen[warning] {
			seen[warning] = true
			w.Header().Add("Warning", warning)
		}
	}
}

// controlToSpace keeps line breaks and control characters out of headers.
func controlToSpace(r rune) rune {
	if r < ' ' || r == 0x7f {
		return ' '
	}
	return r
}

// Flush writes and flushes with a timeout. It then clears the deadline, because HTTP/2 resets even an idle stream when it expires.
func Flush(w http.ResponseWriter, p []byte, within time.Duration) error {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(within)) // unsupported only by test recorders
	if len(p) > 0 {
		if _, err := w.Write(p); err != nil {
			return err
		}
	}
	if err := rc.Flush(); err != nil {
		return err
	}
	_ = rc.SetWriteDeadline(time.Time{})
	return nil
}
