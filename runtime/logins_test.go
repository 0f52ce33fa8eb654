//go:build realhost

package runtime_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
)

func TestLogins(t *testing.T) {
	h := newImageHost(t)
	h.push("team/app:1", "1")
	h.push("team/app:2", "2")
	h.registry.RequireLogin("me", "hunter2")
	right := runtime.Credential{Registry: "https://index.docker.io/v1/", Username: "me", Password: "hunter2"}
	wrong := runtime.Credential{Registry: "docker.io/team", Username: "me", Password: "swordfish"}
	for _, logins := range [][]runtime.Credential{nil, {wrong}, {{Registry: "quay.io", Username: "me", Password: "hunter2"}}} {
		_, err := h.ensure("team/app:1", runtime.PullIfNotPresent, logins...)
		if err == nil || !strings.Contains(err.Error(), "docker.io/team/app:1") {
			t.Errorf("%v: %v", logins, err)
		}
		if err != nil && strings.Contains(err.Error(), "swordfish") {
			t.Errorf("a password is given away: %v", err)
		}
	}
	if got := h.mustEnsure("team/app:1", runtime.PullIfNotPresent, wrong, right); !got.Pulled {
		t.Errorf("%+v", got)
	}
	if got := h.mustEnsure("team/app:2", runtime.PullAlways, right); !got.Pulled {
		t.Errorf("%+v", got)
	}
}

// A mirror is shown the login that names it, also when there is none for the registry that it stands in for, or another.
func TestMirrorsOwnLogin(t *testing.T) {
	h := newImageHost(t)
	h.push("team/app:1", "1")
	h.push("team/app:2", "2")
	h.registry.RequireLogin("mirror", "m")
	own := runtime.Credential{Registry: h.registry.Host, Username: "mirror", Password: "m"}
	h.mustEnsure("team/app:1", runtime.PullIfNotPresent, own)
	h.mustEnsure("team/app:2", runtime.PullIfNotPresent, runtime.Credential{Registry: "docker.io", Username: "me", Password: "hunter2"}, own)
}

// An identity token is exchanged for one that the registry takes.
func TestIdentityToken(t *testing.T) {
	h := newImageHost(t)
	digest := h.push("team/app:1", "1")
	f := h.newFront()
	f.set(func(w http.ResponseWriter, request *http.Request) bool {
		switch {
		case request.URL.Path == "/token" && request.FormValue("refresh_token") == "identity":
			fmt.Fprint(w, `{"access_token": "access", "expires_in": 300}`)
		case request.URL.Path == "/token":
			w.WriteHeader(http.StatusUnauthorized)
		case request.Header.Get("Authorization") != "Bearer access":
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+f.URL+`/token",service="registry",scope="repository:team/app:pull"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			return false
		}
		return true
	})
	if _, err := h.ensure("team/app:1", runtime.PullIfNotPresent, runtime.Credential{Registry: "docker.io", IdentityToken: "other"}); err == nil {
		t.Error("a wrong token was taken")
	}
	if got := h.mustEnsure("team/app:1", runtime.PullIfNotPresent, runtime.Credential{Registry: "docker.io", IdentityToken: "identity"}); got.Digest != digest {
		t.Errorf("%+v", got)
	}
}
