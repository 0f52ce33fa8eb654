package cluster

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

const (
	// maxRequests bounds the concurrent requests of all hosts, and maxRequestsPerHost those of one host. An honest host has one push and
	// one comparison in flight, and two more may be left over from before its restart.
	maxRequests        = 32
	maxRequestsPerHost = 4
	// maxRequestBytes bounds the memory for request bodies. One host may use at most maxMessage.
	maxRequestBytes = 4 * maxMessage
)

// ServeHTTP answers other hosts' agents. The caller must have verified the client certificate with the fleet's authorities;
// ServeHTTP checks to which host it belongs and whether that host was deleted.
func (r *Replication) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.stats.served.Add(1)
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(r.extend(callTimeout))) // fails with a test's recorder
	from, err := r.authenticateCaller(req)
	if err == nil && req.URL.Path != pathRoster && !r.catchUp.Has(RosterKnown) {
		r.catchUp.Wait(req.Context(), RosterKnown)
		from, err = r.authenticateCaller(req)
	}
	if err != nil {
		r.stats.rejected.Add(1)
		writeError(w, err, http.StatusForbidden)
		return
	}
	size := req.ContentLength
	if size < 0 || size > maxMessage {
		r.stats.rejected.Add(1)
		writeError(w, fmt.Errorf("the request needs a Content-Length of at most %d bytes", maxMessage), http.StatusRequestEntityTooLarge)
		return
	}
	if !r.limiter.acquire(from.Node, size) {
		r.stats.busy.Add(1)
		writeError(w, errors.New("too many requests"), http.StatusTooManyRequests)
		return
	}
	defer r.limiter.release(from.Node, size)
	answer, err := r.readRequest(w, req, from)
	if err != nil {
		r.stats.rejected.Add(1)
		r.log.Debug("rejected a request from another host", "node", from.Node, "path", req.URL.Path, "error", err)
		writeError(w, err, http.StatusBadRequest)
		return
	}
	r.addHealthHeaders(w.Header(), req, from.Node)
	writeResponse(w, compressFor(req, w.Header(), answer))
}

// compressFor compresses an answer if the request asks for that and it saves bytes.
func compressFor(req *http.Request, header http.Header, answer []byte) []byte {
	if req.Header.Get("Accept-Encoding") != "gzip" {
		return answer
	}
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid, and a buffer does not fail
	_, _ = w.Write(answer)
	if w.Close() != nil || packed.Len() >= len(answer) {
		return answer
	}
	header.Set("Content-Encoding", "gzip")
	return packed.Bytes()
}

// writeError answers with an error and closes the connection instead of reading the rest of the body.
func writeError(w http.ResponseWriter, err error, code int) {
	if code != http.StatusTooManyRequests {
		w.Header().Set("Connection", "close")
	}
	http.Error(w, err.Error(), code)
}

func (r *Replication) readRequest(w http.ResponseWriter, req *http.Request, from Signer) ([]byte, error) {
	body := make([]byte, req.ContentLength)
	if _, err := io.ReadFull(req.Body, body); err != nil {
		return nil, fmt.Errorf("cannot read the message: %w", err)
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return r.dispatchRequest(from, req.URL.Path, body)
}

// writeResponse sends a response, with a timeout for hosts that do not read it.
func writeResponse(w http.ResponseWriter, answer []byte) {
	w.Header()["Content-Type"] = nil // saves bytes
	w.Header().Set("Content-Length", strconv.Itoa(len(answer)))
	within := http.NewResponseController(w)
	_ = within.SetWriteDeadline(time.Now().Add(callTimeout))
	if _, err := w.Write(answer); err == nil && within.Flush() == nil {
		_ = within.SetWriteDeadline(time.Time{})
	}
}

func (r *Replication) authenticateCaller(req *http.Request) (Signer, error) {
	if req.TLS == nil || len(req.TLS.VerifiedChains) == 0 || req.Method != http.MethodPost {
		return Signer{}, fmt.Errorf("%s is only for the agents of other hosts", req.URL.Path)
	}
	return r.config.Peers.Caller(req.TLS.VerifiedChains[0][0])
}

// requestLimiter limits concurrent requests such that no host can keep others out.
type requestLimiter struct {
	mu          sync.Mutex
	requestLoad // of all hosts
	hosts       map[string]requestLoad
}

type requestLoad struct {
	count int
	bytes int64
}

func (g *requestLimiter) acquire(node string, bytes int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.hosts[node]
	if g.count >= maxRequests || l.count >= maxRequestsPerHost || g.bytes+bytes > maxRequestBytes || l.bytes+bytes > maxMessage {
		return false
	}
	g.count, g.bytes = g.count+1, g.bytes+bytes
	g.hosts[node] = requestLoad{l.count + 1, l.bytes + bytes}
	return true
}

func (g *requestLimiter) release(node string, bytes int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.count, g.bytes = g.count-1, g.bytes-bytes
	l := requestLoad{g.hosts[node].count - 1, g.hosts[node].bytes - bytes}
	g.hosts[node] = l
	if l.count == 0 {
		delete(g.hosts, node)
	}
}

// answerRoster returns the notices that are not in another host's summary, as many as fit into one answer.
func (r *Roster) answerRoster(summary []byte) ([]byte, error) {
	ids, err := decodeNoticeIDs(summary)
	if err != nil {
		return nil, err
	}
	var answer []byte
	for _, n := range r.missingFrom(ids) {
		b := encodeNotice(n)
		if len(answer)+len(b) > maxMessage {
			break
		}
		answer = append(answer, b...)
	}
	return answer, nil
}
