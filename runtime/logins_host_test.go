//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Tag lookups and pulls use a login that appears on the host while the agent runs.
func TestLoginsOfTheHost(t *testing.T) {
	for name, files := range map[string]map[string]string{
		"auths": {"config.json": `{"auths": {"https://index.docker.io/v1/": {"username": "me", "password": "hunter2"}}}`},
		"helper": {
			"config.json":            `{"credHelpers": {"docker.io": "test"}}`,
			"docker-credential-test": "#!/bin/sh\n" + `echo '{"Username": "me", "Secret": "hunter2"}'`,
		},
		"provider": {
			"providers.yaml": `{kind: CredentialProviderConfig, apiVersion: kubelet.config.k8s.io/v1, providers: [
				{name: provider, apiVersion: credentialprovider.kubelet.k8s.io/v1, matchImages: [docker.io], defaultCacheDuration: 1h}]}`,
			"provider": "#!/bin/sh\n" + `echo '{"kind": "CredentialProviderResponse", "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
				"cacheKeyType": "Registry", "auth": {"docker.io": {"username": "me", "password": "hunter2"}}}'`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			h, dir := newImageHost(t), t.TempDir()
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			h.config.DockerConfig, h.config.CredentialProviderConfig, h.config.CredentialProviderBinDir = dir+"/config.json", dir+"/providers.yaml", dir
			h.open()
			digest := h.push("team/app:1", "1")
			h.registry.RequireLogin("me", "hunter2")
			if _, err := h.ensure("team/app:1", runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), h.config.DockerConfig) {
				t.Errorf("got %v, want an error with the missing file", err)
			}
			for file, text := range files {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			if found, err := h.ResolveImage(t.Context(), runtime.ImageRequest{Ref: "team/app:1", Policy: runtime.PullAlways}); err != nil || found.Digest != digest {
				t.Errorf("tag lookup: %+v, %v", found, err)
			}
			h.mustEnsure("team/app:1", runtime.PullIfNotPresent)
			h.registry.RequireLogin("other", "p")
			if _, err := h.ensure("team/app:1", runtime.PullAlways); err == nil || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v, want an error without the password", err)
			}
		})
	}
}

// With the default HostsDir, pulls use the mirrors in the config_path of the containerd that runs.
func TestMirrorsOfContainerd(t *testing.T) {
	c := runtimetest.StartContainerd(t)
	h, origin := newImageHostOn(t, c), runtimetest.StartRegistry(t)
	mirrors := h.config.HostsDir
	h.config.HostsDir = "/etc/containerd/certs.d"
	h.open()
	h.push("team/app:1", "1")
	config, err := os.ReadFile(c.Dir + "/config.toml")
	config = fmt.Appendf(config, "[plugins.'io.containerd.grpc.v1.cri'.registry]\nconfig_path = %q\n", mirrors)
	if err := errors.Join(err, os.WriteFile(c.Dir+"/config.toml", config, 0o600), h.registry.WriteHosts(mirrors, origin.Host)); err != nil {
		t.Fatal(err)
	}
	h.mustEnsure(origin.Host+"/team/app:1", runtime.PullIfNotPresent)
	if inUse, problems := h.config.ImageSources(); !strings.Contains(fmt.Sprint(inUse), mirrors) {
		t.Errorf("in use: %v, problems: %v", inUse, problems)
	}
}
