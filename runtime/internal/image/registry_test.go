package image

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// slowly is a registry that takes its time.
type slowly struct {
	header time.Duration // until it answers
	byteIn time.Duration // until each byte of its answer
	sent   int
}

func (s *slowly) RoundTrip(request *http.Request) (*http.Response, error) {
	select {
	case <-time.After(s.header):
		return &http.Response{StatusCode: http.StatusOK, Body: &slowBody{s, request}, Request: request}, nil
	case <-request.Context().Done():
		return nil, request.Context().Err()
	}
}

type slowBody struct {
	of      *slowly
	request *http.Request
}

func (b *slowBody) Read(p []byte) (int, error) {
	if b.of.sent == 0 {
		return 0, io.EOF
	}
	select {
	case <-time.After(b.of.byteIn):
		b.of.sent--
		return copy(p, "x"), nil
	case <-b.request.Context().Done():
		return 0, b.request.Context().Err()
	}
}

func (b *slowBody) Close() error { return nil }

// A registry may take for ever as long as something comes; it is given up when nothing does.
func TestPatience(t *testing.T) {
	for name, c := range map[string]struct {
		patience time.Duration
		slowly
		silent bool
	}{
		"slow but alive":       {time.Minute, slowly{50 * time.Second, 50 * time.Second, 20}, false},
		"no answer":            {2 * time.Second, slowly{3 * time.Second, 0, 1}, true},
		"stops in the middle":  {time.Minute, slowly{time.Second, 2 * time.Minute, 1}, true},
		"just before too late": {2 * time.Second, slowly{2*time.Second - 1, 2*time.Second - 1, 3}, false},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				g := &registryClient{read: byteCounter{total: new(atomic.Int64)}}
				g.setIdleTimeout(c.patience)
				want := c.sent
				client := &http.Client{Transport: &c.slowly}
				if err := g.configureClient(client); err != nil {
					t.Fatal(err)
				}
				request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://registry.lan/v2/", strings.NewReader(""))
				if err != nil {
					t.Fatal(err)
				}
				response, err := client.Do(request)
				n := 0
				if err == nil {
					defer response.Body.Close()
					for {
						p := make([]byte, 1)
						if _, err = response.Body.Read(p); err != nil {
							break
						}
						n++
						time.Sleep(time.Hour) // a reader that is slow, too
					}
				}
				silent := (*idleTimeoutError)(nil)
				if got := errors.As(err, &silent); got != c.silent {
					t.Fatalf("%v", err)
				}
				if c.silent && !isUnreachable(err) {
					t.Errorf("%v is not taken for a registry that cannot be reached", err)
				}
				if !c.silent && (n != want || err != io.EOF) {
					t.Errorf("%d bytes of %d came: %v", n, want, err)
				}
			})
		})
	}
}

func TestRegistryMatches(t *testing.T) {
	for _, c := range []struct {
		registry, repository string
		want                 bool
	}{
		{"docker.io", "docker.io/library/busybox", true},
		{"index.docker.io", "docker.io/library/busybox", true},
		{"https://index.docker.io/v1/", "docker.io/library/busybox", true},
		{"https://registry-1.docker.io", "docker.io/library/busybox", true},
		{"https://quay.io/v2/", "quay.io/team/app", true},
		{"quay.io", "docker.io/library/busybox", false},
		{"quay.io/team", "quay.io/team/app", true},
		{"quay.io/team/app", "quay.io/team/app", true},
		{"quay.io/team", "quay.io/teams/app", false},
		{"quay.io/team/other", "quay.io/team/app", false},
		{"docker.io/team", "docker.io/library/busybox", false},
		{"registry.lan:5000", "registry.lan:5000/app", true},
		{"registry.lan", "registry.lan:5000/app", false},
		{"registry.lan:5001", "registry.lan:5000/app", false},
		{"*.example.com", "eu.example.com/app", true},
		{"*.example.com", "example.com/app", false},
		{"*.example.com", "a.b.example.com/app", false},
		{"eu-*.example.com:5000", "eu-1.example.com:5000/app", true},
		{"*.com", "evil.example.com/app", false},
		{"[", "[/app", false},
		{"", "docker.io/library/busybox", false},
		{"127.0.0.1:5000", "127.0.0.1:5000/app", true},
	} {
		if got := registryMatches(c.registry, c.repository); got != c.want {
			t.Errorf("%q for %s: %t", c.registry, c.repository, got)
		}
	}
}

// The order of the Secrets is kept; without one that matches there is one try without a login.
func TestMatchingCredentials(t *testing.T) {
	image, err := parseImageName("quay.io/team/app")
	if err != nil {
		t.Fatal(err)
	}
	team, all, other := Credential{Registry: "quay.io/team", Username: "team"}, Credential{Registry: "quay.io", Username: "all"}, Credential{Registry: "docker.io", Username: "other"}
	if got := matchingCredentials([]Credential{other, team, all}, image); len(got) != 2 || got[0] != team || got[1] != all {
		t.Errorf("%v", got)
	}
	if got := matchingCredentials([]Credential{other}, image); len(got) != 1 || got[0] != (Credential{}) {
		t.Errorf("%v", got)
	}
	if hashCredentials([]Credential{team, all}) == hashCredentials([]Credential{all, team}) || hashCredentials(nil) == hashCredentials([]Credential{team}) {
		t.Error("different logins look alike")
	}
}

// A login is shown to the hosts that stand for its registry, and to no other.
func TestCredentialsGoToTheRegistryOnly(t *testing.T) {
	image, err := parseImageName("quay.io/team/app")
	if err != nil {
		t.Fatal(err)
	}
	mirror := Credential{Registry: "mirror.lan:5000", Username: "mirror", Password: "m"}
	mine, other := Credential{Registry: "quay.io", Username: "me", Password: "p"}, Credential{Registry: "docker.io", Username: "other", Password: "o"}
	g := &registryClient{image: image, login: mine, all: []Credential{mine, mirror, other}, hosts: map[string]bool{"quay.io": true, "proxy.lan": true, "mirror.lan:5000": true}}
	for host, want := range map[string]string{"quay.io": "me", "proxy.lan": "me", "mirror.lan:5000": "mirror", "cdn.example.com": "", "docker.io": ""} {
		if user, _, err := g.credentialsFor(host); user != want || err != nil {
			t.Errorf("%s: %q, %v", host, user, err)
		}
	}
	g.login = Credential{Registry: "quay.io", Username: "ignored", IdentityToken: "token"}
	if user, secret, _ := g.credentialsFor("quay.io"); user != "" || secret != "token" {
		t.Errorf("identity token: %q, %q", user, secret)
	}
}

// What a registry sends beside an image, such as tokens, does not count as a part of it.
func TestBytesOfImage(t *testing.T) {
	mux := http.NewServeMux()
	for path, status := range map[string]int{"/storage": 200, "/token": 200, "/v2/app/manifests/1": 401} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "12345678")
		})
	}
	mux.Handle("/v2/app/blobs/a", http.RedirectHandler("/storage", http.StatusTemporaryRedirect))
	server := httptest.NewServer(mux)
	defer server.Close()
	g := &registryClient{read: byteCounter{total: new(atomic.Int64)}}
	g.setIdleTimeout(time.Minute)
	client := &http.Client{Transport: &http.Transport{}}
	if err := g.configureClient(client); err != nil {
		t.Fatal(err)
	}
	defer g.close()
	for _, path := range []string{"/v2/app/manifests/1", "/token", "/v2/app/blobs/a"} {
		response, err := client.Get(server.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
	}
	if n := g.read.Load(); n != 8 {
		t.Errorf("%d bytes are counted, not those of the blob", n)
	}
}
