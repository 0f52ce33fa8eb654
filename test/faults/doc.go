// Package faults tests that `picket status` tells the truth about real hosts. It has two tables: faults that must raise an alarm
// (faults_test.go), and unusual but healthy setups that must not (healthy_test.go). Each row gets a new fleet from package lab, and
// uses only what an operator has: the binaries, files, and the hosts' firewalls and disks.
//
//	go test -tags realhost ./test/faults -v                                  # the sample, as in make fleet-test
//	PICKET_SOAK=1 go test -tags realhost ./test/faults -v -timeout 1h        # all rows, as in make soak
//	go test -tags realhost ./test/faults -v -run 'TestRealFaults/host_crash' # one row, also outside of the sample
//
// PICKET_BINARIES names a directory with picketd, picket and picket-logger to test, such as those of a release. Without it they are
// built from this source.
package faults
