package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"k8s.io/client-go/util/cert"

	"github.com/picketd/picket/runtime/runtimetest"
)

type files = map[string]runtimetest.File

func script(body string) runtimetest.File {
	return runtimetest.File{Content: []byte("#!/bin/sh\n" + body + "\n"), Mode: 0o755}
}

// pause stands in for Kubernetes' pause image.
var pause = runtimetest.Image{
	Config: v1.Config{Entrypoint: []string{"/pause"}, User: "65535:65535"},
	Files:  files{"/pause": script(`trap 'exit 0' INT TERM; while :; do sleep 86400 & wait; done`)},
}

// buildImages builds a stand-in for each image that the specs run, by the full name that the suite gives it. The value is nil for the
// suite's other images.
func buildImages(ctx context.Context, suite string) (map[string]v1.Image, error) {
	names, err := querySuite(ctx, suite, "-list-images")
	if err != nil {
		return nil, err
	}
	recipes, err := imageRecipes(suite)
	if err != nil {
		return nil, err
	}
	built := make(map[string]v1.Image)
	for name, recipe := range recipes {
		built[name], err = recipe.Build()
		if err != nil {
			return nil, fmt.Errorf("cannot build the image %s: %w", name, err)
		}
	}
	images := make(map[string]v1.Image)
	for name := range strings.FieldsSeq(string(names)) {
		short, tag, _ := strings.Cut(path.Base(name), ":")
		images[name] = nil
		if image, ok := built[short]; ok {
			config, err := image.ConfigFile()
			if err != nil {
				return nil, err
			}
			versioned := config.Config
			versioned.Labels = map[string]string{"version": tag} // specs update from one tag to another
			images[name], err = mutate.Config(image, versioned)
			if err != nil {
				return nil, err
			}
		}
	}
	return images, nil
}

// imageRecipes returns the images by their short names. They follow the Dockerfiles of Kubernetes' test/images, with busybox as the base.
func imageRecipes(suite string) (map[string]runtimetest.Image, error) {
	agnhost, err := registryFiles()
	if err != nil {
		return nil, err
	}
	program, err := os.ReadFile("/bin/bash-static")
	if err != nil {
		return nil, fmt.Errorf("%w; install the package bash-static", err)
	}
	bash := runtimetest.File{Content: program, Mode: 0o755}
	// Unlike later versions, the shell of Debian's busybox drops environment variables with names such as data-1.
	busybox := files{"/usr/local/bin/sh": bash}
	kitten := files{
		"/data.json":      {Content: []byte(`{"image": "kitten.jpg"}`)},
		"/etc/os-release": {Content: []byte("NAME=\"A stand-in for Alpine Linux\"\n")},
	}
	nonewprivs := make(files)
	for _, f := range []struct {
		into files
		name string
		mode int64
	}{
		{agnhost, "agnhost", 0o755},
		{nonewprivs, "nonewprivs", 0o6755},
	} {
		content, err := os.ReadFile(filepath.Join(suite, f.name))
		if err != nil {
			return nil, err
		}
		f.into["/"+f.name] = runtimetest.File{Content: content, Mode: f.mode}
	}
	certificate, key, err := cert.GenerateSelfSignedCertKey("localhost", nil, nil) // probes and hooks do not verify it
	if err != nil {
		return nil, err
	}
	agnhost["/localhost.crt"], agnhost["/localhost.key"] = runtimetest.File{Content: certificate}, runtimetest.File{Content: key}
	agnhost["/agnhost-2"] = runtimetest.File{Link: "agnhost"}
	agnhost["/var/tmp"] = runtimetest.File{Link: "/tmp"}
	agnhost["/bin/bash"] = bash
	agnhost["/usr/bin/curl"] = script(`exec wget -q -O - "$@"`)
	return map[string]runtimetest.Image{
		"agnhost":           {Config: v1.Config{Entrypoint: []string{"/agnhost"}, Cmd: []string{"pause"}}, Files: agnhost},
		"busybox":           {Files: busybox},
		"glibc-dns-testing": {},
		"kitten":            {Files: kitten},
		"nginx":             {Config: v1.Config{Cmd: []string{"httpd", "-f"}}},
		"nonewprivs":        {Config: v1.Config{Cmd: []string{"/nonewprivs"}}, Files: nonewprivs},
		"nonroot":           {Config: v1.Config{User: "1234"}},
		"pause":             pause,
	}, nil
}

// registryFiles returns the files from which agnhost's fake-registry-server serves the image pause:testing.
func registryFiles() (files, error) {
	image, err := pause.Build()
	if err != nil {
		return nil, err
	}
	manifest, err := image.RawManifest()
	if err != nil {
		return nil, err
	}
	config, err := image.RawConfigFile()
	if err != nil {
		return nil, err
	}
	layers, err := image.Layers()
	if err != nil {
		return nil, err
	}
	const dir = "/var/registry/pause/"
	all := make(files)
	add := func(kind string, content []byte) (digest string) {
		sum := fmt.Sprintf("%x", sha256.Sum256(content))
		all[dir+path.Join(kind, "sha256", sum[:2], sum, "data")] = runtimetest.File{Content: content}
		return "sha256:" + sum
	}
	all[dir+"manifests/testing"] = runtimetest.File{Content: []byte(add("manifests", manifest))}
	add("blobs", config)
	compressed, err := layers[0].Compressed() // the only layer
	if err != nil {
		return nil, err
	}
	defer compressed.Close()
	layer, err := io.ReadAll(compressed)
	add("blobs", layer)
	return all, err
}
