// Package e2e tests fleets of real hosts (package lab) from the outside, with picket, kubectl and Helm. The tests need root:
//
//	go test -tags realhost ./test/e2e
package e2e
