package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckListsImageSources(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"certs/a.example/hosts.toml": `server = "https://mirror.example"`,
		"config.json":                `{"auths": {"b.example": {"username": "u", "password": "hunter2"}}, "credHelpers": {"c.example": "not-installed"}}`,
		"provider":                   "#!/bin/sh\nexit 1",
		"providers.yaml": `{kind: CredentialProviderConfig, apiVersion: kubelet.config.k8s.io/v1, providers: [{name: provider, matchImages: ["*.d.example"],
			apiVersion: credentialprovider.kubelet.k8s.io/v1, defaultCacheDuration: 1h, env: [{name: KEY, value: hunter2}]}]}`,
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	code, stdout, stderr := checked(t, strings.ReplaceAll(`{manifests: DIR/manifests.d, runtime: {hostsDir: FILES/certs, dockerConfig: FILES/config.json,
  imageCredentialProviderConfig: FILES/providers.yaml, imageCredentialProviderBinDir: FILES}}`, "FILES", dir), nil)
	output := strings.ReplaceAll(stdout+stderr, dir, "FILES")
	for _, want := range []string{
		"mirrors and certificates for a.example in FILES/certs",
		"logins for b.example in FILES/config.json",
		"logins for c.example from docker-credential-not-installed",
		"logins for *.d.example from the credential provider FILES/provider",
		"warning: FILES/config.json: the credential helper docker-credential-not-installed is not in PATH",
	} {
		if code != 0 || !strings.Contains(output, want) || strings.Contains(output, "hunter2") {
			t.Errorf("exit code %d, want 0 and %q in:\n%s", code, want, output)
		}
	}
}
