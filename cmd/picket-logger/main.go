package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	goruntime "runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// These are the descriptors that the shim passes.
const (
	fdStdout = 3
	fdStderr = 4
	fdReady  = 5
)

// drainTimeout is how long the pipes may stay open after SIGTERM.
const drainTimeout = 2 * time.Second

// gcPercent starts the first garbage collection at a heap of 13 % of 4 MB. That is just more than the logger allocates at its start, and it
// allocates almost nothing later. So a quiet logger does not pay for the collector's own data, which is a third of its memory.
const gcPercent = 13

// format is the version of the interface between agent and logger: arguments, descriptors and the messages of attach. It grows with
// each addition.
const format = 2

// options has the arguments, see the package comment.
type options struct {
	path     string
	maxSize  int64
	maxFiles int
	attach   string
	tty      bool
	stdin    bool
}

func main() { os.Exit(run(os.Args[1:])) }

// run returns the exit code: 0 at end of file, 1 if it cannot work, 2 for bad arguments.
func run(args []string) int {
	switch {
	case len(args) == 1 && args[0] == "--pause":
		return pause()
	case len(args) > 1 && args[0] == "--init":
		return runAsInit(args[1:])
	case len(args) == 1 && args[0] == "--format":
		fmt.Println(format)
		return 0
	case len(args) == 2 && args[0] == "--compress": // see compressor
		if err := compressFile(args[1]); err != nil {
			return fail(1, err)
		}
		return 0
	}
	restartWithOneProcessor()
	o, err := parseArgs(args)
	if err != nil {
		return fail(2, err)
	}
	debug.SetGCPercent(gcPercent)
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	signal.Ignore(syscall.SIGINT, syscall.SIGHUP)
	if err := serve(o, terminated); err != nil {
		return fail(1, err)
	}
	return 0
}

// restartWithOneProcessor executes the logger again, with the same process ID and descriptors, and GOMAXPROCS=1. The Go runtime sets up
// every processor before main runs and never releases that memory, which is 1.5 MB on a host with 64 cores. Only the environment prevents
// that, and the shim does not let the agent set it. If the restart fails, the logger continues and uses more memory.
func restartWithOneProcessor() {
	if os.Getenv("GOMAXPROCS") == "" && goruntime.GOMAXPROCS(0) > 1 {
		if program, err := os.Executable(); err == nil && os.Setenv("GOMAXPROCS", "1") == nil {
			_ = syscall.Exec(program, os.Args, os.Environ())
		}
	}
	goruntime.GOMAXPROCS(1)
}

func fail(code int, err error) int {
	fmt.Fprintln(os.Stderr, "picket-logger:", err)
	return code
}

var errUnknown = errors.New("unknown option")

// parseArgs parses keys and values. The shim takes them from a URI's query, in any order. A newer agent may pass options that this logger
// does not know: they are ignored, so that the container can run.
func parseArgs(args []string) (options, error) {
	o := options{maxSize: 10 << 20, maxFiles: 5}
	if len(args)%2 != 0 {
		return o, fmt.Errorf("%q has no value", args[len(args)-1])
	}
	for i := 0; i < len(args); i += 2 {
		err := o.set(args[i], args[i+1])
		if errors.Is(err, errUnknown) {
			fmt.Fprintf(os.Stderr, "picket-logger: ignoring %s %q: %v\n", args[i], args[i+1], err)
			continue
		}
		if err != nil {
			return o, fmt.Errorf("cannot use %s %q: %w", args[i], args[i+1], err)
		}
	}
	if o.path == "" {
		return o, errors.New("path is missing")
	}
	return o, nil
}

func (o *options) set(key, value string) (err error) {
	switch key {
	case "path":
		o.path = value
	case "max-size":
		o.maxSize, err = strconv.ParseInt(value, 10, 64)
		if err == nil && o.maxSize < 1 {
			return errors.New("it must be positive")
		}
	case "max-files":
		o.maxFiles, err = strconv.Atoi(value)
		if err == nil && o.maxFiles < 1 {
			return errors.New("it must be positive")
		}
	case "attach":
		o.attach = value
	case "tty":
		o.tty, err = strconv.ParseBool(value)
	case "stdin":
		o.stdin, err = strconv.ParseBool(value)
	default:
		return errUnknown
	}
	return err
}

// serve logs both streams until they end.
func serve(o options, terminated <-chan os.Signal) error {
	for fd := fdStdout; fd <= fdReady; fd++ {
		if !isPipe(fd) {
			return fmt.Errorf("descriptor %d is not a pipe: picket-logger must be started by a containerd shim", fd)
		}
	}
	stdout, stderr := inheritPipe(fdStdout, "stdout"), inheritPipe(fdStderr, "stderr")
	writeTimeout := time.Duration(0)
	if o.tty && o.stdin {
		writeTimeout = terminalWriteTimeout
	}
	file, live := newLogFile(o.path, o.maxSize, o.maxFiles), newAttachServer(o.attach, writeTimeout)
	var streams sync.WaitGroup
	streams.Go(func() { copyLines(&teeStream{File: stdout, stream: streamStdout, server: live}, file, streamStdout) })
	if !o.tty { // a terminal has only stdout, and the shim closes this pipe at some later garbage collection
		streams.Go(func() { copyLines(&teeStream{File: stderr, stream: streamStderr, server: live}, file, streamStderr) })
	}
	go func() {
		<-terminated
		deadline := time.Now().Add(drainTimeout)
		_ = stdout.SetReadDeadline(deadline) // a file without support for deadlines ends by itself
		_ = stderr.SetReadDeadline(deadline)
	}()
	signalReady()
	streams.Wait()
	live.close()
	file.close()
	return nil
}

// isPipe reports whether the descriptor is a pipe. If the shim passed none, the Go runtime may have opened something else at that
// number.
func isPipe(fd int) bool {
	var stat syscall.Stat_t
	return syscall.Fstat(fd, &stat) == nil && stat.Mode&syscall.S_IFMT == syscall.S_IFIFO
}

// inheritPipe returns the pipe that the shim passed. It is made non-blocking, so that a read holds no thread, and close-on-exec, so that
// no compressor inherits it.
func inheritPipe(fd int, name string) *os.File {
	_ = syscall.SetNonblock(fd, true) // if this fails, it is read in blocking mode
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), name)
}

// signalReady signals the shim to start the container. If the shim has given up in the meantime, the pipes are closed.
func signalReady() {
	_, _ = syscall.Write(fdReady, []byte{0})
	_ = syscall.Close(fdReady)
}
