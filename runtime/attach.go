package runtime

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/internal/podlog"
)

const (
	// maxMessage is larger than any message of picket-logger, in bytes.
	maxMessage = 64 << 10
	// attachExitTimeout bounds the wait for the container's exit after its output has ended.
	attachExitTimeout = 10 * time.Second
)

// AttachConfig connects a caller's streams with a container's.
type AttachConfig struct {
	Stdin  io.Reader // nil for no input; ignored for a container without a terminal
	Stdout io.Writer
	Stderr io.Writer // unused for a container with a terminal
	// Resize delivers terminal sizes until it is closed; may be nil.
	Resize <-chan TerminalSize
}

// attachPaths returns the socket on which the container's picket-logger serves its live output, and the pipe for the input of its
// terminal. The names are short: a socket's path has room for 107 bytes.
func (c Config) attachPaths(key string) (output, input string) {
	sum := sha256.Sum256([]byte(key))
	base := filepath.Join(c.RunDir, "attach", fmt.Sprintf("%x", sum[:8]))
	return base + ".out", base + ".in"
}

// createInputPipe creates the stdin FIFO for the shim to open, and returns its path. It returns "" unless both TTY and Stdin are set.
func (c Config) createInputPipe(key string, ctr ContainerConfig) (string, error) {
	if !ctr.TTY || !ctr.Stdin {
		return "", nil
	}
	_, path := c.attachPaths(key)
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = unix.Mkfifo(path, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return "", fmt.Errorf("cannot create the pipe for the container's stdin: %w", err)
	}
	return path, nil
}

// Attach streams the new output of a running container until the container exits or ctx is done. If the container has a terminal, Attach
// also copies Stdin to it. A pending read from Stdin is not interrupted. It returns ErrNotFound if the container is not running.
func (r *Runtime) Attach(ctx context.Context, id string, a AttachConfig) error {
	key := containerKey(id)
	output, terminal := r.cfg.attachPaths(key)
	conn, err := new(net.Dialer).DialContext(ctx, "unixpacket", output)
	if err != nil {
		return r.attachError(ctx, id, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if a.Stdin != nil {
		input, err := os.OpenFile(terminal, os.O_WRONLY|unix.O_NONBLOCK, 0)
		switch {
		case errors.Is(err, fs.ErrNotExist): // the pod does not set both stdin and tty; like the kubelet, stream the output anyway
		case err != nil:
			return fmt.Errorf("cannot open the container's stdin: %w", err)
		default:
			defer input.Close()
			go func() { _, _ = io.Copy(input, a.Stdin) }() // the terminal stays open for the next caller
		}
	}
	done := make(chan struct{})
	defer close(done)
	go forwardResizes(r.log, a.Resize, done, func(width, height uint32) error {
		_, err := r.client.TaskService().ResizePty(ctx, &tasks.ResizePtyRequest{ContainerID: key, Width: width, Height: height})
		return err
	})
	err = copyMessages(conn, a)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("detached: %w", context.Cause(ctx))
	case err != nil:
		return err
	}
	return r.waitForExit(ctx, key)
}

// attachError distinguishes a container that does not run from one whose output is not available.
func (r *Runtime) attachError(ctx context.Context, id string, err error) error {
	s, statusErr := r.ContainerStatus(ctx, id)
	if statusErr == nil && s.State != ContainerRunning {
		statusErr = fmt.Errorf("the container is %s: %w", s.State, ErrNotFound)
	}
	if statusErr != nil {
		return fmt.Errorf("cannot attach to container: %w", statusErr)
	}
	return fmt.Errorf("cannot attach to container: its logger does not support attach; an older picketd may have started it: %w", err)
}

// copyMessages copies the logger's messages until they end. A message is a byte, 0 for stdout and 1 for stderr, followed by the
// container's output. Other messages are skipped: a logger of a later release may send them.
func copyMessages(conn net.Conn, a AttachConfig) error {
	message := make([]byte, maxMessage)
	for {
		n, err := conn.Read(message)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("lost the connection to the container's output: %w", err)
		}
		var to io.Writer
		switch message[0] {
		case 0:
			to = a.Stdout
		case 1:
			to = a.Stderr
		}
		if to == nil {
			continue
		}
		if _, err := to.Write(message[1:n]); err != nil {
			return fmt.Errorf("cannot send the container's output to the client: %w", err)
		}
	}
}

// waitForExit waits for the exit of a container whose output has ended. If the container still runs, it returns an error: the logger has
// disconnected a caller that was too slow, or has died.
func (r *Runtime) waitForExit(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, attachExitTimeout)
	defer cancel()
	_, err := r.client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: key})
	if err == nil || errors.Is(r.client.MapError(err), ErrNotFound) {
		return nil
	}
	return fmt.Errorf("lost the connection to the container's output, but the container is still running: %w", err)
}

// ReadLog copies a container's log to w: first the rotated files, then path. With Follow it continues until Running reports false or ctx is
// done, which is not an error. It returns ErrNotFound if there is no log.
func ReadLog(ctx context.Context, path string, o LogOptions, w io.Writer) error {
	err := podlog.Read(ctx, path, podlog.Options(o), w)
	if errors.Is(err, podlog.ErrNotFound) {
		return fmt.Errorf("log %s: %w", path, ErrNotFound)
	}
	return err
}
