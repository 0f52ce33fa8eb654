package image

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"

	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime/internal/textfile"
)

// CheckHosts returns an error for each directory of hostsDir that cannot be read, because pulls ignore such a directory.
func CheckHosts(hostsDir string) (errs []error) {
	dirs, _ := os.ReadDir(hostsDir) // the directory need not exist
	for _, d := range dirs {
		dir := filepath.Join(hostsDir, d.Name())
		file := filepath.Join(dir, "hosts.toml")
		if err := textfile.Check(file); err != nil {
			errs = append(errs, err)
			continue
		}
		var logged errorHook
		logger := logrus.New()
		logger.SetOutput(io.Discard)
		logger.AddHook(&logged)
		ctx := log.WithLogger(context.Background(), logrus.NewEntry(logger))
		read := config.ConfigureHosts(ctx, config.HostOptions{HostDir: func(string) (string, error) { return dir, nil }})
		if _, err := read(d.Name()); err != nil {
			logged = append(logged, err)
		}
		for _, err := range logged {
			errs = append(errs, fmt.Errorf("%s: %w", file, err))
		}
	}
	return errs
}

// errorHook is a logrus hook that collects errors, because containerd's library only logs what it cannot read.
type errorHook []error

func (*errorHook) Levels() []logrus.Level { return []logrus.Level{logrus.ErrorLevel} }

func (c *errorHook) Fire(e *logrus.Entry) error {
	if err, ok := e.Data[logrus.ErrorKey].(error); ok {
		*c = append(*c, err)
	}
	return nil
}

// Proxy describes the proxy through which images are pulled, or returns "" if there is none. address is containerd's socket.
func Proxy(address string) string {
	proxy := outbound.Host{Containerd: address}.Proxies().Describe()
	if proxy == "" {
		return ""
	}
	return "images are pulled through " + proxy
}
