// Command kubernetes plays the sessions of test/e2e/testdata/kubectl against Kubernetes, and prints the differences from the files. Run
// it from the top directory: go run ./scripts/kubernetes.
//
// It builds etcd, the API server and the controllers in .scratch/kubernetes, in the version of picket's API types. The first build takes a
// quarter of an hour. Pods are simulated, so sessions that need real containers are skipped.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/picketd/picket/scripts/transcript"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := compare(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "cannot compare with Kubernetes:", err)
		os.Exit(1)
	}
}

func compare(ctx context.Context) error {
	dir, err := filepath.Abs(".scratch/kubernetes")
	if err != nil {
		return err
	}
	if err := buildBinaries(ctx, dir); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	c, err := startCluster(ctx, dir)
	defer c.wait()
	defer cancel()
	if err != nil {
		return err
	}
	files, err := transcript.Sessions("test/e2e/testdata/kubectl")
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := c.playSession(ctx, file); err != nil {
			return err
		}
	}
	return nil
}

// needsContainers matches the sessions that need real containers or picket's own set of resources.
var needsContainers = regexp.MustCompile(`(?m)^\$ .*kubectl (exec|logs|attach|cp|debug|port-forward|top|why|api-resources)`)

// playSession plays a session, and prints how Kubernetes' output differs.
func (c *cluster) playSession(ctx context.Context, file string) error {
	want, err := os.ReadFile(file)
	if err != nil || needsContainers.Match(want) || strings.HasSuffix(file, ".picket.txtar") {
		return err
	}
	work, err := os.MkdirTemp("", "session")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(work) }()
	got, err := transcript.Play(ctx, want, work, c.sessionEnv())
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(diff.Diff(filepath.Base(file), want, "Kubernetes", got))
	return err
}
