// Package e2e tests fleets of real hosts (package lab) from the outside, with picket, kubectl and Helm. The tests need root:
//
//	go test -tags realhost ./test/e2e
//
// Labs share no network, directory or containerd, so tests call t.Parallel. The exceptions are tests that keep the processors busy, or that
// depend on a short progress deadline or a transfer rate.
package e2e
