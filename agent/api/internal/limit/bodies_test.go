package limit

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestOneClientDecodesOneLargeBodyAtATime(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		all := NewBodies()
		decode := func(b *Body) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return b.AcquireDecode(ctx, 3<<20)
		}
		first := all.For("a")
		if err := errors.Join(decode(first), decode(first), decode(all.For("b"))); err != nil {
			t.Fatal(err)
		}
		if err := decode(all.For("a")); !errors.Is(err, ErrBusy) {
			t.Errorf("a second body of one client: %v", err)
		}
		time.AfterFunc(time.Second, first.Release)
		if err := decode(all.For("a")); err != nil {
			t.Errorf("after the first has ended: %v", err)
		}
	})
}

func TestOneClientBuffersItsShare(t *testing.T) {
	all, share := NewBodies(), make([]byte, maxBuffered/clientShareDivisor)
	read := func(b *Body, data []byte) error {
		_, err := io.Copy(io.Discard, b.Reader(bytes.NewReader(data)))
		return err
	}
	first := all.For("a")
	if err := errors.Join(read(first, share), read(all.For("b"), share)); err != nil {
		t.Fatal(err)
	}
	if err := read(all.For("a"), share[:1]); !errors.Is(err, ErrBusy) {
		t.Errorf("beyond the share: %v", err)
	}
	first.Release()
	if err := read(all.For("a"), share); err != nil {
		t.Errorf("after the first has ended: %v", err)
	}
}
