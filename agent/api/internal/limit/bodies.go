package limit

import (
	"context"
	"errors"
	"io"
)

const (
	// maxBuffered bounds the bytes of all request bodies in memory.
	maxBuffered = 64 << 20
	// maxDecoded bounds the bytes of the bodies that are processed at once. Decoding, merging and validating can need 500 times the size of
	// a body. A body larger than a client's share counts as that share; its number of values is limited separately.
	maxDecoded = 512 << 10
)

// ErrBusy reports that the memory budget for bodies is exhausted.
var ErrBusy = errors.New("too many large requests at once, please try again later")

// Bodies bounds the memory that the bodies of concurrent requests take, in total and for each client.
type Bodies struct{ buffered, decoded *Limiter }

// NewBodies returns the limits of one server.
func NewBodies() *Bodies { return &Bodies{buffered: New(maxBuffered), decoded: New(maxDecoded)} }

// Body is the memory that one request holds.
type Body struct {
	all               *Bodies
	client            string
	buffered, decoded int
}

// For starts the accounting for one request of a client. Call Release when the request ends.
func (b *Bodies) For(client string) *Body { return &Body{all: b, client: client} }

// Reader counts the bytes read from r, and fails with ErrBusy at the limit. It does not wait: over HTTP/2, unread bodies would block the
// requests that hold the memory.
func (b *Body) Reader(r io.Reader) io.Reader { return countedReader{r, b} }

type countedReader struct {
	io.Reader
	body *Body
}

func (r countedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if ok, _ := r.body.all.buffered.tryAcquire(r.body.client, n); !ok {
		return 0, ErrBusy
	}
	r.body.buffered += n
	return n, err
}

// AcquireDecode waits until the request may process size bytes. It returns ErrBusy when ctx ends first. A second call returns at once.
func (b *Body) AcquireDecode(ctx context.Context, size int) error {
	size = min(size, maxDecoded/clientShareDivisor)
	for b.decoded == 0 {
		ok, released := b.all.decoded.tryAcquire(b.client, size)
		if ok {
			b.decoded = size
			break
		}
		select {
		case <-released:
		case <-ctx.Done():
			return ErrBusy
		}
	}
	return nil
}

// Release returns the request's memory.
func (b *Body) Release() {
	b.all.buffered.release(b.client, b.buffered)
	b.all.decoded.release(b.client, b.decoded)
}
