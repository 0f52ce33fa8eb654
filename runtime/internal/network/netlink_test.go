package network

import (
	"errors"
	"os"
	goruntime "runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRefusedSubscriptionClosesNoOtherFile(t *testing.T) {
	refusal := make(chan error)
	go func() {
		goruntime.LockOSThread() // capabilities belong to a thread, which ends with this goroutine
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			t.Errorf("cannot drop the capabilities: %v", err)
		}
		refusal <- receiveChanges(t.Context(), func() {}, unix.NETLINK_NETFILTER, []int{unix.NFNLGRP_NFTABLES})
	}()
	if err := <-refusal; !errors.Is(err, unix.EPERM) && !errors.Is(err, unix.EPROTONOSUPPORT) {
		t.Fatalf("the subscription ends with %v, want a refusal", err)
	}

	var files []*os.File // they get the lowest free descriptors, which include that of the socket
	for range 10 {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		files = append(files, f)
	}
	awaitFinalizers()
	for _, f := range files {
		if _, err := f.Stat(); err != nil {
			t.Errorf("another file of the process is closed: %v", err)
		}
	}
}

// awaitFinalizers returns when the finalizers of all unreachable objects have run. They run in batches, one batch after the other.
func awaitFinalizers() {
	for range 3 {
		done := make(chan struct{})
		goruntime.SetFinalizer(new([64]byte), func(*[64]byte) { close(done) })
		goruntime.GC()
		<-done
	}
}
