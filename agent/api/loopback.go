package api

import (
	"context"
	"io"
	"maps"
	"net/http"
	"sync"
)

// loopbackKey marks the requests that this agent sends on its own behalf.
type loopbackKey struct{}

// loopbackUser is the user name of these requests.
const loopbackUser = "picketd"

// Inside returns a transport that calls the API in-process. If client is a request received by another server of this agent, calls are
// authenticated as that client. If client is nil, they are the agent's own and have the viewer role.
func (s *Server) Inside(client *http.Request) http.RoundTripper { return loopbackTransport{s, client} }

type loopbackTransport struct {
	server *Server
	client *http.Request
}

func (i loopbackTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	if i.client == nil {
		ctx = context.WithValue(ctx, loopbackKey{}, true)
	}
	asked := r.Clone(ctx)
	asked.RequestURI = r.URL.RequestURI()
	if i.client != nil {
		asked.TLS, asked.RemoteAddr = i.client.TLS, i.client.RemoteAddr
	}
	if asked.Body == nil {
		asked.Body = http.NoBody
	}
	out, in := io.Pipe()
	w := &loopbackWriter{header: http.Header{}, body: in, response: make(chan *http.Response, 1)}
	go func() {
		defer func() {
			if recover() != nil { // http.ErrAbortHandler: the handler aborted the response
				_ = in.CloseWithError(io.ErrUnexpectedEOF)
			}
			w.WriteHeader(http.StatusOK)
			_ = in.Close() // never fails
		}()
		i.server.serveHTTP(w, asked)
	}()
	select {
	case response := <-w.response:
		response.Body, response.Request = &loopbackBody{out, cancel}, r
		return response, nil
	case <-r.Context().Done():
		cancel()
		_ = out.Close() // never fails
		return nil, r.Context().Err()
	}
}

// loopbackBody cancels the request when it is closed.
type loopbackBody struct {
	*io.PipeReader
	cancel context.CancelFunc
}

func (b *loopbackBody) Close() error {
	b.cancel()
	return b.PipeReader.Close()
}

// loopbackWriter is an unbuffered http.ResponseWriter: writes block until the response body is read.
type loopbackWriter struct {
	header   http.Header
	body     *io.PipeWriter
	once     sync.Once
	response chan *http.Response
}

func (w *loopbackWriter) Header() http.Header { return w.header }

func (w *loopbackWriter) WriteHeader(code int) {
	w.once.Do(func() {
		w.response <- &http.Response{
			StatusCode: code, Status: http.StatusText(code), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: maps.Clone(w.header), ContentLength: -1,
		}
	})
}

func (w *loopbackWriter) Write(text []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(text)
}

// Flush implements http.Flusher.
func (w *loopbackWriter) Flush() { w.WriteHeader(http.StatusOK) }
