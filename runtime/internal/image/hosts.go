package image

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
	"golang.org/x/net/http/httpproxy"

	"github.com/picketd/picket/runtime/internal/containerd"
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

// proxies are the HTTP proxies through which images are pulled. They come from picketd's environment or, if it sets none, from
// containerd's. Hosts that need a proxy usually set it there, because without picket containerd pulls the images.
type proxies struct {
	httpproxy.Config
	owner string // the program whose environment has the settings
}

func proxiesOf(address string) proxies {
	own := proxies{*httpproxy.FromEnvironment(), "picketd"}
	if own.HTTPProxy+own.HTTPSProxy != "" {
		return own
	}
	env := socketProcessEnv(address)
	of := func(name string) string { return cmp.Or(env[name], env[strings.ToLower(name)]) }
	return proxies{httpproxy.Config{HTTPProxy: of("HTTP_PROXY"), HTTPSProxy: of("HTTPS_PROXY"), NoProxy: of("NO_PROXY")}, "containerd"}
}

// environ returns the variables that give a credential helper or provider the proxies, unless it inherits them from picketd.
func (p proxies) environ() (env []string) {
	if p.owner == "picketd" {
		return nil
	}
	for name, value := range map[string]string{"HTTP_PROXY": p.HTTPProxy, "HTTPS_PROXY": p.HTTPSProxy, "NO_PROXY": p.NoProxy} {
		if value != "" {
			env = append(env, name+"="+value, strings.ToLower(name)+"="+value)
		}
	}
	return env
}

// Proxy describes the proxy through which images are pulled, or returns "" if there is none. address is containerd's socket.
func Proxy(address string) string {
	p := proxiesOf(address)
	if proxy := cmp.Or(p.HTTPSProxy, p.HTTPProxy); proxy != "" {
		return fmt.Sprintf("images are pulled through the proxy %s from %s's environment", withoutPassword(proxy), p.owner)
	}
	return ""
}

func withoutPassword(address string) string {
	if u, err := url.Parse(address); err == nil {
		return u.Redacted()
	}
	return "(invalid URL)"
}

func (p proxies) forRequest() func(*http.Request) (*url.URL, error) {
	choose := p.ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return choose(r.URL) }
}

// socketProcessEnv returns the environment of the process that listens on a unix socket; nil if it cannot be read.
func socketProcessEnv(socket string) map[string]string {
	process := containerd.ProcessDir(socket)
	if process == "" {
		return nil
	}
	text, err := os.ReadFile(process + "/environ")
	if err != nil {
		return nil
	}
	env := map[string]string{}
	for entry := range bytes.SplitSeq(text, []byte{0}) {
		name, value, _ := strings.Cut(string(entry), "=")
		env[name] = value
	}
	return env
}
