package labtest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/internal/testkit/fleetlimit"
	"github.com/picketd/picket/scripts/lab"
)

// logLines is how much of a log or an output a failed test prints.
const logLines = 30

// Fleet is a lab that ends with its test. Methods that return no error end the test if they fail.
type Fleet struct {
	*lab.Lab
	T testing.TB
	// Timeout limits each command and each wait. The default is one minute.
	Timeout time.Duration

	lastCommand atomic.Value // a string with its output, for Until
}

// NewFleet creates n hosts without starting them. If the test fails, it prints the end of their logs.
func NewFleet(t testing.TB, n int, options lab.Options) *Fleet {
	t.Helper()
	if options.Binaries == "" {
		options.Binaries = Programs(t)
	}
	fleetlimit.Hold(t)
	l, err := lab.New("", n, options)
	must(t, err)
	t.Cleanup(func() {
		for _, h := range l.Hosts {
			if started := h.Ended() != nil; started && t.Failed() {
				t.Logf("the log of %s ends:\n%s", h.Name, Tail(h.Log(), logLines))
			}
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return &Fleet{Lab: l, T: t, Timeout: time.Minute}
}

// For returns the same hosts for a subtest.
func (f *Fleet) For(t testing.TB) *Fleet { return &Fleet{Lab: f.Lab, T: t, Timeout: f.Timeout} }

// Boot starts hosts at the same time, and waits until all running hosts show each other as Ready.
func (f *Fleet) Boot(hosts ...*lab.Host) {
	f.T.Helper()
	var starts errgroup.Group
	for _, h := range hosts {
		starts.Go(func() error { return h.Start(f.T.Context()) })
	}
	f.Must(starts.Wait())
	f.Must(f.Meet(f.T.Context()))
}

// Must ends the test unless err is nil.
func (f *Fleet) Must(err error) {
	f.T.Helper()
	must(f.T, err)
}

// Try runs picket on a host, and returns its standard output. The error includes its standard error.
func (f *Fleet) Try(h *lab.Host, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(f.T.Context(), f.Timeout)
	defer cancel()
	var stderr strings.Builder
	cmd := h.Picket(ctx, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	command := fmt.Sprintf("picket %s on %s", strings.Join(args, " "), h.Name)
	f.lastCommand.Store(command + ":\n" + Tail(string(out)+stderr.String(), logLines))
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", command, err, &stderr)
	}
	return string(out), err
}

// Run is Try for a command that must succeed.
func (f *Fleet) Run(h *lab.Host, stdin string, args ...string) string {
	f.T.Helper()
	out, err := f.Try(h, stdin, args...)
	if err != nil {
		f.T.Fatalf("%v\n%s", err, out)
	}
	return out
}

// Eventually waits until check returns nil. A timeout reports the last error.
func (f *Fleet) Eventually(what string, check func() error) {
	f.T.Helper()
	Eventually(f.T, f.Timeout, what, check)
}

// Until waits for a condition. A timeout reports the last command of Try or Run, with its output.
func (f *Fleet) Until(what string, ok func() bool) {
	f.T.Helper()
	f.Eventually(what, func() error {
		if ok() {
			return nil
		}
		return fmt.Errorf("the last command was %v", f.lastCommand.Load())
	})
}
