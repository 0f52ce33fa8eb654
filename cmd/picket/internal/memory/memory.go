// Package memory shortens the start of the command: page by page, the kernel took a third of the time to give it its memory and its
// program. It imports next to nothing, so Go initialises it before nearly all packages that allocate.
package memory

import (
	goruntime "runtime"
	"syscall"
	"unsafe"
)

func init() {
	goruntime.MemProfileRate = 0 // each sample walks the stack; package start restores the rate for --profile
	growHeap()
	go mapProgram()
}

// growHeap lets the heap begin with 16 MB in huge pages. They come from a stack, which Go gives back to the heap when its goroutine ends. Freeing a
// block would take two garbage collections: with GOMAXPROCS=64 a fifth of the start's processor time.
func growHeap() {
	done := make(chan struct{})
	const collapse = 25 // MADV_COLLAPSE: Linux 6.1 and later have it
	first := *(*uintptr)(unsafe.Pointer(&done)) &^ (hugePage - 1)
	_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, first, hugePage, collapse) // Go has begun with small pages
	go func() {
		growStack(nil)
		close(done)
	}()
	<-done
}

const (
	hugePage = 2 << 20
	stack    = 16 << 20
	// used is what every command needs. The rest takes no memory before it is used.
	used = 8 << 20
)

// growStack has a frame with room for a copy that is never made, and thereby a stack that is larger than the copy.
//
//go:noinline
func growStack(never *[stack/2 - 1<<20]byte) {
	if never != nil {
		take(*never)
	}
	const populateWrite = 23 // MADV_POPULATE_WRITE: Linux 5.14 and later have it
	start := uintptr(unsafe.Pointer(&never))&^(hugePage-1) - stack + hugePage
	_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, start, stack-hugePage, syscall.MADV_HUGEPAGE)
	go func() { _, _, _ = syscall.Syscall(syscall.SYS_MADVISE, start, used, populateWrite) }()
}

//go:noinline
func take([stack/2 - 1<<20]byte) {}

// data is in the part of the program that follows its code and constants.
var data = 1

// mapProgram maps the code and constants at once, while the packages are initialised on another processor.
func mapProgram() {
	const populateRead = 22 // MADV_POPULATE_READ: Linux 5.14 and later have it
	page := ^uintptr(syscall.Getpagesize() - 1)
	code := goruntime.GC // among the first functions
	start, end := **(**uintptr)(unsafe.Pointer(&code))&page, uintptr(unsafe.Pointer(&data))&page
	_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, start, end-start, populateRead)
}
