package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// maxClients is the greatest number of clients that can be attached at a time.
	maxClients = 16
	// terminalWriteTimeout is how long the output of a terminal waits for a client that reads none of it.
	terminalWriteTimeout = 5 * time.Second
)

// attachServer serves the clients that are attached to the container. Each client receives the output from the time it connects.
type attachServer struct {
	socket *os.File // the socket; nil: no client can attach
	fd     int      // its descriptor
	// writeTimeout is how long output waits for a client that does not read. It is 0 except for a terminal.
	writeTimeout time.Duration

	mu      sync.Mutex
	clients []*attachClient
	message []byte
}

type attachClient struct {
	conn    *os.File
	dropped int // bytes that were dropped because the client reads too slowly
}

// newAttachServer listens on a socket. If that fails, the container still runs.
func newAttachServer(path string, timeout time.Duration) *attachServer {
	a := &attachServer{writeTimeout: timeout}
	if path == "" {
		return a
	}
	fd, err := listen(path)
	if err != nil {
		fmt.Fprintln(os.Stderr, "picket-logger: attach is not available:", err)
		return a
	}
	a.socket, a.fd = os.NewFile(uintptr(fd), path), fd
	go a.acceptLoop()
	return a
}

// listen opens a SOCK_SEQPACKET socket. Package net could do it, but costs a megabyte in every logger.
func listen(path string) (fd int, err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return 0, err
	}
	_ = os.Remove(path) // left by an earlier logger
	fd, err = syscall.Socket(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("cannot create a socket: %w", err)
	}
	err = syscall.Bind(fd, &syscall.SockaddrUnix{Name: path})
	if err == nil {
		err = syscall.Listen(fd, syscall.SOMAXCONN)
	}
	if err != nil {
		_ = syscall.Close(fd)
		return 0, fmt.Errorf("cannot listen on %s: %w", path, err)
	}
	return fd, nil
}

// acceptLoop accepts clients until the socket is closed.
func (a *attachServer) acceptLoop() {
	socket, err := a.socket.SyscallConn()
	for err == nil {
		var failed error
		err = socket.Read(func(uintptr) bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			failed = a.acceptClient()
			return failed != syscall.EAGAIN
		})
		if err == nil && failed != nil {
			time.Sleep(retryAfter) // too many descriptors are open, or the client has disconnected
		}
	}
}

// acceptClient accepts one client that is waiting. The caller holds the lock.
func (a *attachServer) acceptClient() error {
	fd, _, err := syscall.Accept4(a.fd, syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC)
	if err != nil {
		return err
	}
	l := &attachClient{conn: os.NewFile(uintptr(fd), "listener")}
	if len(a.clients) == maxClients {
		return l.conn.Close()
	}
	a.clients = append(a.clients, l)
	go func() {
		_, _ = l.conn.Read(make([]byte, 1)) // clients send nothing, so this returns when the client disconnects
		a.mu.Lock()
		defer a.mu.Unlock()
		a.clients = slices.DeleteFunc(a.clients, func(other *attachClient) bool { return other == l })
		l.conn.Close()
	}()
	return nil
}

// pipeSize is the capacity of a pipe, in bytes.
const pipeSize = 64 << 10

// teeStream is an output stream of the container that is also copied to the attached clients.
type teeStream struct {
	*os.File
	stream stream
	server *attachServer
	late   int // bytes that were read after the deadline
}

func (o *teeStream) Read(p []byte) (int, error) {
	n, err := o.File.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) && o.late < pipeSize {
		n, err = o.readLate(p)
		o.late += n
	}
	if n > 0 {
		o.server.broadcast(o.stream, p[:n])
	}
	return n, err
}

// readLate reads what is in the pipe already. os.File does not read any more after its deadline.
func (o *teeStream) readLate(p []byte) (n int, err error) {
	conn, err := o.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = conn.Control(func(fd uintptr) { n, failed = syscall.Read(int(fd), p) })
	if err = errors.Join(err, failed); err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

// broadcast sends output to all clients. It disconnects a client that is gone or that makes a terminal wait for too long.
func (a *attachServer) broadcast(s stream, text []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.socket != nil && a.acceptClient() == nil { // clients that connected before this output must get it
	}
	if len(a.clients) == 0 {
		return
	}
	a.message = append(append(a.message[:0], byte(s)), text...)
	for _, l := range a.clients {
		if !l.deliver(a.message, a.writeTimeout) {
			l.conn.Close() // after that, its goroutine removes it from the list
		}
	}
}

// deliver sends a message, and reports whether the client is still connected. Without a timeout, output that does not fit into the socket
// is dropped and counted.
func (l *attachClient) deliver(message []byte, timeout time.Duration) bool {
	if l.dropped > 0 {
		notice := fmt.Sprintf("%cpicket-logger: %d bytes were dropped: the client reads too slowly\n", streamStderr, l.dropped)
		if l.send([]byte(notice), 0) == nil {
			l.dropped = 0
		}
	}
	err := l.send(message, timeout)
	if errors.Is(err, syscall.EAGAIN) {
		l.dropped += len(message) - 1
		return true
	}
	return err == nil
}

// send returns EAGAIN if the socket is full and timeout is 0.
func (l *attachClient) send(message []byte, timeout time.Duration) error {
	raw, err := l.conn.SyscallConn()
	if err != nil {
		return err
	}
	if timeout > 0 {
		_ = l.conn.SetWriteDeadline(time.Now().Add(timeout))
	}
	var failed error
	err = raw.Write(func(fd uintptr) bool {
		_, failed = syscall.SendmsgN(int(fd), message, nil, nil, syscall.MSG_DONTWAIT|syscall.MSG_NOSIGNAL)
		return failed != syscall.EAGAIN || timeout == 0
	})
	return cmp.Or(err, failed)
}

// close disconnects all clients; they can still read what was sent. The agent removes the socket's file, because another logger may
// use it by now.
func (a *attachServer) close() {
	if a.socket == nil {
		return
	}
	a.socket.Close()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.clients {
		l.conn.Close()
	}
}
