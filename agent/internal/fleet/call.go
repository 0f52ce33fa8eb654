package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/picketd/picket/internal/spec/decodelimit"
)

// maxErrorText is how many bytes of a response an error quotes.
const maxErrorText = 200

// Request is a JSON request to another host.
type Request struct {
	Method, Path string
	Body         any // nil sends no body
	Into         any // receives a response with status 200; nil expects status 204
	MaxBytes     int // of the response for Into; decodelimit.Collection also applies
}

// statusError is a response with an unexpected status.
type statusError struct {
	code int
	text []byte
}

func (e *statusError) Error() string {
	message := fmt.Sprintf("it responded with %d %s", e.code, http.StatusText(e.code))
	if len(e.text) > 0 {
		message += ": " + string(e.text)
	}
	return message
}

// HasStatus reports whether Call failed because the host responded with an HTTP status.
func HasStatus(err error, code int) bool {
	var status *statusError
	return errors.As(err, &status) && status.code == code
}

// Call sends a request to a host over mutual TLS. The caller limits the time with ctx, and adds the host's name to an error.
func (f *Connection) Call(ctx context.Context, node string, r Request) error {
	transport, err := f.Transport(node)
	if err != nil {
		return err
	}
	var body []byte
	if r.Body != nil {
		body, err = json.Marshal(r.Body)
		if err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, r.Method, "https://"+node+r.Path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return r.readResponse(response.StatusCode, response.Body)
}

func (r Request) readResponse(code int, body io.Reader) error {
	if r.Into == nil && code == http.StatusNoContent {
		return nil
	}
	if r.Into == nil || code != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(body, maxErrorText)) // the status counts without its text
		return &statusError{code, bytes.TrimSpace(text)}
	}
	text, err := io.ReadAll(io.LimitReader(body, int64(r.MaxBytes)+1))
	if err != nil {
		return err
	}
	if len(text) > r.MaxBytes {
		return fmt.Errorf("its response is larger than %d bytes", r.MaxBytes)
	}
	if err := decodelimit.Collection.Unmarshal(text, r.Into); err != nil {
		return fmt.Errorf("cannot decode its response: %w", err)
	}
	return nil
}
