package rolloutview

import (
	"fmt"
	"io"
	"os"
	goruntime "runtime"
	"strings"
	"sync"
	"time"

	"github.com/charmbracelet/x/ansi"
	"golang.org/x/term"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/cli-runtime/pkg/printers"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// canRedraw reports whether out is a terminal whose lines can change in place.
func canRedraw(out io.Writer) bool {
	file, ok := out.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	if goruntime.GOOS == "windows" && os.Getenv("WT_SESSION") == "" { // the old console prints the control sequences
		return false
	}
	width, height, err := term.GetSize(int(file.Fd()))
	return err == nil && width > 0 && height > 0
}

// New returns a Display that redraws its lines if out allows that, and otherwise a log.
func New(out io.Writer) Display {
	if !canRedraw(out) {
		return &log{Writer: out}
	}
	return &terminal{file: out.(*os.File), hasColor: printers.AllowsColorOutput(out)}
}

// terminal redraws its lines in place. The cursor rests on the first of them. So the next frame finds its place even if a resize has
// broken the lines, and a command that is killed leaves the terminal as it was.
type terminal struct {
	file     *os.File
	hasColor bool

	mu     sync.Mutex
	update Update
	began  time.Time // when it was first shown
	queue  []*appsv1.DaemonSet
	next   *time.Timer // of the next frame; nil between updates
	drawn  string      // the present frame
}

func (t *terminal) Show(u Update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.update = u
	if t.next == nil {
		t.began = time.Now()
		t.next = time.AfterFunc(spinInterval, t.tick)
	}
	t.redraw()
}

func (t *terminal) tick() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.next != nil {
		t.redraw()
		t.next.Reset(spinInterval)
	}
}

func (*terminal) ShowsQueue() bool { return true }

func (t *terminal) ShowQueue(queue []*appsv1.DaemonSet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = queue
}

func (t *terminal) Write(text []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.erase()
	n, err := t.file.Write(text)
	t.redraw()
	return n, err
}

func (t *terminal) End(isBrief bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.next != nil {
		t.next.Stop()
	}

	t.erase()
	if !isBrief {
		f := t.newFrame()
		f.isLast = true
		for _, line := range f.lines(t.update, nil) {
			_, _ = fmt.Fprintln(t.file, line)
		}
	}
	t.update, t.queue, t.next = Update{}, nil, nil
}

func (t *terminal) Conclude(why *whyinfo.Why, took time.Duration) {
	fmt.Fprintln(cli.Escaping(t), verdictLine(why, took))
}

// newFrame leaves the last column and the last row free, because writing there makes some terminals wrap or scroll.
func (t *terminal) newFrame() frame {
	width, height, _ := term.GetSize(int(t.file.Fd())) // a terminal that is gone shows nothing anyway
	return frame{width: max(width-1, 1), height: max(height-1, 1), hasColor: t.hasColor, began: t.began, now: time.Now()}
}

// redraw overwrites the lines without erasing them first, which would flicker.
func (t *terminal) redraw() {
	lines := t.newFrame().lines(t.update, t.queue)
	if len(lines) == 0 {
		return
	}

	text := "\r" + strings.Join(lines, ansi.EraseLineRight+"\n") + ansi.EraseLineRight + "\n" + ansi.EraseScreenBelow + ansi.CursorUp(len(lines))
	if text != t.drawn {
		_, _ = fmt.Fprint(t.file, text)
		t.drawn = text
	}
}

// erase also removes the ^C that the terminal has echoed.
func (t *terminal) erase() {
	if t.drawn != "" {
		_, _ = fmt.Fprint(t.file, "\r"+ansi.EraseLineRight+"\n"+ansi.EraseScreenBelow+ansi.CursorUp(1))
		t.drawn = ""
	}
}
