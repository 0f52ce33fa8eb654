package main

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	goruntime "runtime"
	"sync"
	"syscall"
)

var errStopped = errors.New("the container has exited")

// compressor compresses rotated files in the background, except the newest, which readers probably still read. A separate process
// compresses each file, because the compressor's megabyte of memory would otherwise stay in every logger that has ever rotated.
type compressor struct {
	log     *logFile
	work    chan struct{} // signals that there may be work; holds one value
	start   sync.Once
	running sync.WaitGroup

	mu      sync.Mutex
	stopped bool
	child   *os.Process
}

// wake makes the compressor check for work. Its goroutine starts with the first rotation, because most logs never rotate.
func (p *compressor) wake() {
	p.start.Do(func() { p.running.Go(p.run) })
	select {
	case p.work <- struct{}{}:
	default:
	}
}

// stop stops the compressor; a file whose compression is interrupted stays as it was. wake must not be called afterwards.
func (p *compressor) stop() {
	p.mu.Lock()
	p.stopped = true
	if p.child != nil {
		_ = p.child.Kill() // it may have ended already
	}
	p.mu.Unlock()
	close(p.work)
	p.running.Wait()
}

func (p *compressor) run() {
	goruntime.LockOSThread() // Pdeathsig kills the child when the thread that started it exits: this thread must live as long as the logger
	for range p.work {
		p.compressAll()
	}
}

// compressAll compresses all files but the newest. If that fails, for example because the disk is full, the next rotation tries again.
func (p *compressor) compressAll() {
	files := p.log.rotatedFiles()
	for i, f := range files {
		if i == len(files)-1 || f.isCompressed() {
			continue
		}
		if files[i+1].timestamp == f.timestamp { // the compressed file has its final name, so it is complete
			_ = os.Remove(f.path)
			continue
		}
		err := p.runChild(f.path)
		if err == nil {
			err = p.replaceOriginal(f.path)
		}
		if err != nil {
			_ = os.Remove(f.path + tempSuffix)
		}
	}
}

// runChild starts a child process that writes the compressed form of path under its temporary name.
func (p *compressor) runChild(path string) error {
	p.mu.Lock()
	if p.stopped {
		p.mu.Unlock()
		return errStopped
	}
	child, err := os.StartProcess("/proc/self/exe", []string{os.Args[0], "--compress", path}, &os.ProcAttr{
		Env: []string{},                                       // without CONTAINER_ID, by which the agent recognises loggers
		Sys: &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, // the next logger's compressor writes to the same file
	})
	p.child = child
	p.mu.Unlock()
	if err != nil {
		return err
	}
	state, err := child.Wait()
	p.mu.Lock()
	p.child = nil
	p.mu.Unlock()
	if err == nil && !state.Success() {
		err = errors.New("compression failed")
	}
	return err
}

// replaceOriginal renames the compressed file to its final name, unless the original was pruned meanwhile.
func (p *compressor) replaceOriginal(path string) error {
	p.log.Lock()
	defer p.log.Unlock()
	if _, err := os.Lstat(path); err != nil {
		return err
	}
	if err := os.Rename(path+tempSuffix, path+compressedSuffix); err != nil {
		return err
	}
	return os.Remove(path)
}

// compressFile runs in the child process. It writes the compressed form of path beside it, and syncs it to disk, because path is removed
// after that.
func compressFile(path string) error {
	goruntime.LockOSThread() // the priority belongs to the thread
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, 19)
	in, err := openRegular(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	_ = os.Remove(path + tempSuffix) // left by a logger that was killed
	out, err := openRegular(path+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, uint32(info.Mode().Perm()))
	if err != nil {
		return err
	}
	defer out.Close()
	if err := deflate(out, in); err != nil {
		return err
	}
	// Keep the modification time: readers use it to skip files that are older than they need, and to find the file that they were
	// reading.
	if err := os.Chtimes(fmt.Sprintf("/proc/self/fd/%d", out.Fd()), info.ModTime(), info.ModTime()); err != nil {
		return err
	}
	return out.Sync()
}

func deflate(out io.Writer, in io.Reader) error {
	w, err := gzip.NewWriterLevel(out, gzip.BestSpeed)
	if err != nil {
		return err
	}
	if _, err := io.Copy(w, in); err != nil {
		return err
	}
	return w.Close()
}
