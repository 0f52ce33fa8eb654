package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// loginHost is a host whose Docker configuration, helpers and providers are in a directory of the test.
type loginHost struct {
	hostLogins
	t   *testing.T
	dir string
	log bytes.Buffer
}

func newLoginHost(t *testing.T) *loginHost {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	h := &loginHost{t: t, dir: dir}
	h.sources = Sources{DockerConfig: h.write("config.json", "{}"), ProviderBinDir: dir}
	return h
}

func (h *loginHost) write(name, text string) string {
	return writeFile(h.t, filepath.Join(h.dir, name), text)
}

// program installs a script that appends its input to the file "calls", and has it in $input.
func (h *loginHost) program(name, script string) {
	h.write(name, "#!/bin/sh\nread -r input\necho \"$input\" >>"+h.dir+"/calls\n"+script)
}

func (h *loginHost) calls() []string {
	text, _ := os.ReadFile(h.dir + "/calls")
	return strings.Fields(string(text))
}

// provider configures the provider "p" with more fields.
func (h *loginHost) provider(fields string) {
	h.sources.ProviderConfig = h.write("providers/a.yaml", `{kind: CredentialProviderConfig, apiVersion: kubelet.config.k8s.io/v1, providers: [
		{name: p, apiVersion: credentialprovider.kubelet.k8s.io/v1, matchImages: ["*.example"], `+fields+`}]}`)
}

func response(fields string) string {
	return `echo '{"kind": "CredentialProviderResponse", "apiVersion": "credentialprovider.kubelet.k8s.io/v1", ` + fields + `}'`
}

// attempts returns the logins that are tried for an image when the registry always gives the same answer.
func (h *loginHost) attempts(ref string, answer error, secrets ...Credential) (tried []string, err error) {
	image, err := parseImageName(ref)
	if err != nil {
		h.t.Fatal(err)
	}
	err = h.tryLogins(h.t.Context(), slog.New(slog.NewTextHandler(&h.log, nil)), image, secrets, func(login Credential, _ []Credential) error {
		user, secret := login.userAndSecret()
		tried = append(tried, user+":"+secret)
		return answer
	})
	return tried, err
}

func (h *loginHost) expect(ref string, answer error, want string, secrets ...Credential) {
	h.t.Helper()
	if got, err := h.attempts(ref, answer, secrets...); strings.Join(got, " ") != want || !errors.Is(err, answer) {
		h.t.Errorf("%s: tried %q with the result %v, want %q\n%s", ref, got, err, want, &h.log)
	}
}

var errDenied = docker.ErrInvalidAuthorization

func TestOrderOfLogins(t *testing.T) {
	h := newLoginHost(t)
	h.write("config.json", `{"credsStore": "store", "credHelpers": {"b.example": "own"}, "auths": {"c.example": {},
		"https://a.example": {"auth": "aG9zdDpw"}, "a.example/team": {"username": "team", "password": "p"}}}`)
	h.program("docker-credential-own", `echo '{"Username": "<token>", "Secret": "identity"}'`)
	h.program("docker-credential-store", `[ "$1 $input" = "get `+dockerHubKey+`" ] && echo '{"Username": "hub", "Secret": "p"}' && exit
		echo credentials not found in native keychain; exit 1`)
	secret := Credential{Registry: "a.example", Username: "pod", Password: "p"}
	h.expect("a.example/team/app", nil, "pod:p", secret)
	if calls := h.calls(); len(calls) != 0 {
		t.Errorf("a helper ran although the pod's secret was accepted: %v", calls)
	}
	h.expect("a.example/team/app", errDenied, "pod:p team:p host:p", secret)
	h.expect("a.example/app", errDenied, "host:p :")
	h.expect("b.example/app", errDenied, ":identity :")
	h.expect("c.example/app", errDenied, ":")
	h.expect("app", nil, "hub:p")
	if strings.Contains(h.log.String(), "cannot get") {
		t.Errorf("unexpected problems: %s", &h.log)
	}
	h.write("config.json", `{"auths": {"a.example": {"username": "new", "password": "p"}}}`)
	h.expect("a.example/app", nil, "new:p")
}

func TestDockerConfigSearchPath(t *testing.T) {
	t.Setenv("HOME", "/home/u")
	t.Setenv("DOCKER_CONFIG", "")
	want := []string{
		"/data/config.json", "/var/lib/kubelet/config.json", "/home/u/.docker/config.json", "/.docker/config.json",
		"/data/.dockercfg", "/var/lib/kubelet/.dockercfg", "/home/u/.dockercfg", "/.dockercfg",
	}
	if got := (Sources{DataDir: "/data"}).dockerConfigPaths(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	t.Setenv("DOCKER_CONFIG", "/docker")
	if got := (Sources{DataDir: "/data"}).dockerConfigPaths(); !slices.Equal(got, []string{"/docker/config.json"}) {
		t.Errorf("with DOCKER_CONFIG: %v", got)
	}
	if c, problems := parseDockerConfig("/.dockercfg", []byte(`{"a.example": {"auth": "aG9zdDpw"}}`)); len(c.logins) != 1 || problems != nil {
		t.Errorf(".dockercfg: %d logins, %v", len(c.logins), problems)
	}
}

// systemd starts picketd without HOME, but helpers need it.
func TestHelperHasHome(t *testing.T) {
	h := newLoginHost(t)
	t.Setenv("HOME", "")
	h.write("config.json", `{"credsStore": "store"}`)
	h.program("docker-credential-store", `[ -n "$HOME" ] && echo '{"Username": "u", "Secret": "p"}'`)
	h.expect("app", nil, "u:p")
}

func TestProgramsGetTheProxyOfContainerd(t *testing.T) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		t.Setenv(name, "")
	}
	h := newLoginHost(t)
	h.address = containerdWith(t, "HTTPS_PROXY=proxy.test")
	h.write("config.json", `{"credsStore": "store"}`)
	h.program("docker-credential-store", `echo '{"Username": "helper", "Secret": "'$https_proxy'"}'`)
	h.provider("defaultCacheDuration: 1h")
	h.program("p", response(`"cacheKeyType": "Image", "auth": {"*.example": {"username": "provider", "password": "'$HTTPS_PROXY'"}}`))
	found, problems := h.lookup(t.Context(), imageName{registry: "a.example", repository: "a.example/app"})
	if len(found) != 2 || found[0].Password != "proxy.test" || found[1].Password != "proxy.test" {
		t.Errorf("got %+v, %v", found, problems)
	}
}

func TestCredentialProvider(t *testing.T) {
	for _, c := range []struct {
		name, fields string
		calls        int
	}{
		{"image", `"cacheKeyType": "Image"`, 3},
		{"registry", `"cacheKeyType": "Registry"`, 2},
		{"global", `"cacheKeyType": "Global"`, 1},
		{"no cache", `"cacheKeyType": "Global", "cacheDuration": "0s"`, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newLoginHost(t)
			h.provider("defaultCacheDuration: 1h, args: [user], env: [{name: KEY, value: key}]")
			h.program("p", response(c.fields+`, "auth": {"*.example": {"username": "'$1'", "password": "'$KEY'"}}`))
			for _, ref := range []string{"a.example/app:1", "a.example/app:2", "a.example/other", "b.example/app"} {
				h.expect(ref, nil, "user:key")
			}
			h.expect("a.test/app", nil, ":")
			const request = `{"kind":"CredentialProviderRequest","apiVersion":"credentialprovider.kubelet.k8s.io/v1","image":"a.example/app"}`
			if calls := h.calls(); len(calls) != c.calls || calls[0] != request {
				t.Errorf("got %v, want %d calls", calls, c.calls)
			}
		})
	}
}

// A provider runs again when its response has expired, when the registry has refused the login, and when its configuration has changed.
func TestProviderCacheEnds(t *testing.T) {
	h := newLoginHost(t)
	h.provider("defaultCacheDuration: 1h")
	h.program("p", response(`"cacheKeyType": "Global", "auth": {"a.example": {"username": "u", "password": "p"}}`))
	simtest.Run(t, func(t *testing.T) {
		for i, step := range []struct {
			before func()
			calls  int
		}{
			{func() {}, 1},
			{func() { time.Sleep(59 * time.Minute) }, 1},
			{func() { time.Sleep(time.Minute) }, 2},
			{func() { h.expect("a.example/app", errDenied, "u:p :") }, 3},
			{func() { h.provider("defaultCacheDuration: 2h") }, 4},
		} {
			h.t = t
			step.before()
			h.expect("a.example/app", nil, "u:p")
			if calls := h.calls(); len(calls) != step.calls {
				t.Errorf("step %d: %d calls, want %d", i, len(calls), step.calls)
			}
		}
	})
}

// A broken source is in the log and in the pull's error, without its secrets. The pull is still tried, and "not found" is not believed.
func TestBrokenLoginSources(t *testing.T) {
	helper := func(script string) func(*loginHost) {
		return func(h *loginHost) {
			h.write("config.json", `{"credsStore": "store"}`)
			h.program("docker-credential-store", script)
		}
	}
	provider := func(fields, script string) func(*loginHost) {
		return func(h *loginHost) {
			h.provider(fields)
			h.program("p", script)
		}
	}
	const cached = "defaultCacheDuration: 1h"
	for says, breakIt := range map[string]func(*loginHost){
		"config.json is not a valid": func(h *loginHost) { h.write("config.json", `{"auths": {"a.example": {"auth": hunter2`) },
		"user:password in base64":    func(h *loginHost) { h.write("config.json", `{"auths": {"a.example": {"auth": "hunter2"}}}`) },
		"registrytoken":              func(h *loginHost) { h.write("config.json", `{"auths": {"a.example": {"registrytoken": "hunter2"}}}`) },
		"runtime.dockerConfig: open": func(h *loginHost) { h.sources.DockerConfig += ".missing" },
		"executable file not found":  func(h *loginHost) { h.write("config.json", `{"credsStore": "missing"}`) },
		"exit status 3":              helper("echo hunter2; echo hunter2 >&2; exit 3"),
		"not a login in JSON":        helper("echo hunter2"),
		"exit status 4":              provider(cached, "echo hunter2; echo hunter2 >&2; exit 4"),
		"not a CredentialProviderRe": provider(cached, "echo hunter2"),
		"cacheKeyType":               provider(cached, response(`"cacheKeyType": "hunter2"`)),
		"providers[0].defaultCache":  provider("", ""),
		`unknown field "envs"`:       provider("envs: hunter2", ""),
		"not a valid CredentialProv": provider("env: [{value: *hunter2}]", ""),
		"requireServiceAccount":      provider(cached+", tokenAttributes: {requireServiceAccount: true}", ""),
		"not an executable file":     func(h *loginHost) { h.provider(cached) },
	} {
		t.Run(says, func(t *testing.T) {
			h := newLoginHost(t)
			breakIt(h)
			tried, err := h.attempts("a.example/app", errdefs.ErrNotFound)
			if len(tried) != 1 || isGone(err) {
				t.Errorf("tried %q with the result %v", tried, err)
			}
			for _, text := range []string{fmt.Sprint(err), strings.ReplaceAll(h.log.String(), `\"`, `"`)} {
				if text = strings.ReplaceAll(text, h.dir, ""); !strings.Contains(text, says) || strings.Contains(text, "hunter2") {
					t.Errorf("got %s", text)
				}
			}
		})
	}
}

func TestProgramThatHangs(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := runProgram(ctx, "/bin/sh", []string{"-c", "sleep 3600 & wait"}, nil, nil); err == nil || !strings.Contains(err.Error(), "timed out") {
		t.Errorf("got %v", err)
	}
}
