// Package host tests one whole agent on a real containerd. The agent runs in the test's process, or in a process of its own, and is used only
// through its API and its files. The tests need root:
//
//	go test -tags realhost ./test/host -run TestRealOrdinaryPod -v
package host
