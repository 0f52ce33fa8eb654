// Command kubernetes has Kubernetes itself play the sessions of scripts/e2e/testdata/kubectl, and prints where it says something else than
// the files do. Run it from the top directory: go run ./scripts/kubernetes.
//
// It is Kubernetes of the version whose types we use: etcd, the API server and the controllers, built from their modules in
// .scratch/kubernetes. The first time, that takes a quarter of an hour. A stand-in has pods run; sessions that look into containers
// are left out.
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
	files, err := transcript.Sessions("scripts/e2e/testdata/kubectl")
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

// needsContainers finds sessions that look into containers, or at all that there is.
var needsContainers = regexp.MustCompile(`(?m)^\$ .*kubectl (exec|logs|attach|cp|debug|port-forward|top|why|api-resources)`)

// playSession prints where Kubernetes answers otherwise.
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
