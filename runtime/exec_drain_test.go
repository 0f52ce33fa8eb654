package runtime

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// ended is a command that has ended, whose output is copied until copied is closed.
type ended struct {
	client.Process
	copied copied
}

func (e ended) IO() cio.IO { return e.copied }

type copied chan struct{}

func (copied) Config() cio.Config { return cio.Config{} }
func (c copied) Wait()            { <-c }
func (copied) Cancel()            {}
func (copied) Close() error       { return nil }

// slowCaller takes its time with everything that it is given.
type slowCaller struct {
	strings.Builder
	takes time.Duration
}

func (s *slowCaller) Write(p []byte) (int, error) {
	time.Sleep(s.takes)
	return s.Builder.Write(p)
}

// After a command's end the caller has the time it needs for what was said, as who reads it page by page; what is left in the
// background keeps it only for a moment, whether it talks or not.
func TestOutputAfterTheEnd(t *testing.T) {
	for name, c := range map[string]struct {
		takes, pause time.Duration
		words        int
		complete     bool
	}{
		"slow caller":           {takes: time.Minute, words: 5, complete: true},
		"silent background":     {words: 1, pause: time.Hour},
		"talkative background":  {words: 1 << 20, pause: 100 * time.Millisecond},
		"background, slow once": {takes: time.Minute, words: 1, pause: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				caller := &slowCaller{takes: c.takes}
				process := ended{copied: make(copied)}
				x := &execSession{process: process, stdout: &execOutput{writer: caller}, stderr: &execOutput{}}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go func() {
					defer close(process.copied)
					for i := range c.words {
						if _, err := fmt.Fprintln(x.stdout, i); err != nil {
							return
						}
						time.Sleep(c.pause)
					}
				}()
				began := time.Now()
				if got := x.drainOutput(ctx); got != c.complete {
					t.Errorf("complete: %t", got)
				}
				if took := time.Since(began) - c.takes*time.Duration(c.words); !c.complete && took > 2*execDrainTimeout {
					t.Errorf("the caller is kept for %s", took)
				}
				x.stdout.close()
				<-process.copied
				if n := strings.Count(caller.String(), "\n"); n == 0 || c.complete && n != c.words {
					t.Errorf("%d words came", n)
				}
			})
		})
	}
}
