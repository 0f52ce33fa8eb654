package joining

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"time"

	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/sys/file"
)

const (
	// standaloneInterval and memberInterval are how often a host looks at the token file.
	standaloneInterval = time.Second
	memberInterval     = 30 * time.Second
	// The pause after a failure doubles from minPause to maxPause.
	minPause = 2 * time.Second
	maxPause = time.Minute

	maxTokenFile = 64 << 10
)

// Run joins the fleet of the token file whenever there is one. It returns ErrRestart when the host has new certificates, from the file or
// from Enter, and nil when ctx is done.
func (h *Host) Run(ctx context.Context) error {
	interval := memberInterval
	if h.Standalone {
		interval = standaloneInterval
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	w := tokenWatch{path: h.TokenFile, host: h}
	for {
		w.check(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-h.restart:
			return ErrRestart
		case <-ticker.C:
		}
	}
}

// tokenWatch retries the token file with back-off.
type tokenWatch struct {
	path string
	host *Host

	// tried has the token and the host's addresses at the last attempt. A change of either ends the pause.
	tried    string
	pause    time.Duration
	next     time.Time
	reported string
}

func (w *tokenWatch) check(ctx context.Context) {
	token, err := readTokenFile(w.path)
	if token == "" {
		w.tried = ""
		w.reportError(ctx, err)
		return
	}
	addresses, _ := net.InterfaceAddrs() // without them, only the token counts
	if now := fmt.Sprint(token, addresses); now != w.tried {
		w.tried, w.pause = now, 0
	} else if time.Now().Before(w.next) {
		return
	}
	if w.host.Standalone && w.reported == "" { // picket status must not call the host all right during the first attempt
		w.report(ctx, "this host is joining a fleet with the token in "+w.path)
	}
	if _, err = w.host.Enter(ctx, join.MembershipRequest{Token: token}); err == nil {
		w.discard()
	}
	w.pause = min(max(2*w.pause, minPause), maxPause)
	w.next = time.Now().Add(w.pause/2 + rand.N(w.pause/2)) // hosts that boot together must not retry together
	if ctx.Err() == nil && (err != nil || !w.host.Standalone) {
		w.reportError(ctx, err)
	}
}

// discard removes or empties the file. A file that stays does no harm to this host: joining again changes nothing.
func (w *tokenWatch) discard() {
	if err := os.Remove(w.path); err != nil && !errors.Is(err, fs.ErrNotExist) && os.Truncate(w.path, 0) != nil && w.pause == 0 {
		w.host.Log.Warn("cannot remove the join token file, which is no longer needed; remove the file, or delete the token", "error", err)
	}
}

func (w *tokenWatch) reportError(ctx context.Context, err error) {
	message := ""
	if err != nil {
		message = fmt.Sprintf("cannot join with %s: %v", w.path, err)
	}
	if err != nil && message != w.reported {
		w.host.Log.Warn("cannot join with the token file; retrying", "file", w.path, "error", err)
	}
	w.report(ctx, message)
}

func (w *tokenWatch) report(ctx context.Context, message string) {
	if message != w.reported {
		w.reported = message
		w.host.Report(ctx, strings.ReplaceAll(message, "\n", "; "))
	}
}

// readTokenFile returns "" if the file is missing or empty.
func readTokenFile(path string) (string, error) {
	text, err := file.ReadRegular(path, maxTokenFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case errors.Is(err, file.ErrNotRegular), errors.Is(err, file.ErrTooLarge):
		return "", errors.New("expected a regular file that contains one join token")
	}
	return strings.TrimSpace(string(text)), err
}
