package exitlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/text/logend"
	"github.com/picketd/picket/runtime"
)

// The end of a log has at most maxTailLines lines and maxTailBytes bytes.
const (
	maxTailLines = 400
	maxTailBytes = 32 << 10
)

// readTail returns the end of a container's log in the format of that log. It does not keep the streams apart.
func readTail(logPath string) ([]byte, error) {
	var end logend.Buffer
	err := runtime.ReadLog(context.Background(), logPath, runtime.LogOptions{TailLines: maxTailLines, Timestamps: true}, &end)
	if errors.Is(err, runtime.ErrNotFound) {
		err = nil
	}

	var tail []byte
	for line := range strings.Lines(end.Last(maxTailBytes)) {
		stamp, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		tail = fmt.Appendf(tail, "%s stdout F %s\n", stamp, text)
	}
	return tail[max(0, len(tail)-maxTailBytes):], err // a reader skips the line that is cut
}

// ErrNoExit means that the record has no exit that matches a request.
var ErrNoExit = errors.New("no exit is recorded")

// CopyLogs writes the log of each exit of a daemon, oldest first and below a heading. The options apply to each log. container may be ""
// for all containers. The last exit has its whole log as long as that exists.
func (s *Store) CopyLogs(ctx context.Context, daemon types.NamespacedName, container string, o runtime.LogOptions, w io.Writer) error {
	selected := s.selectRecords(daemon, container, o.Since)
	if len(selected) == 0 {
		return ErrNoExit
	}

	for i, r := range selected {
		if _, err := fmt.Fprintf(w, "==> %s: container %s %s <==\n", r.Time.UTC().Format(time.RFC3339), r.Container, r.Details()); err != nil {
			return err
		}
		path := s.path(r.id, suffixTail)
		if i == len(selected)-1 && file.Exists(r.LogPath) {
			path = r.LogPath
		}
		if err := runtime.ReadLog(ctx, path, o, w); err != nil && !errors.Is(err, runtime.ErrNotFound) {
			return err
		}
	}
	return nil
}

func (s *Store) selectRecords(daemon types.NamespacedName, container string, since time.Time) (selected []record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.recordsOf(daemon) {
		if (container == "" || container == r.Container) && !r.Time.Before(since) {
			selected = append(selected, *r)
		}
	}
	return selected
}
