package image

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/docker-credential-helpers/client"
	"github.com/docker/docker-credential-helpers/credentials"

	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/runtime/internal/textfile"
)

const (
	helperPrefix = "docker-credential-"
	// tokenUser is the user name with which a credential helper marks its secret as an identity token.
	tokenUser = "<token>"
	// dockerHubKey is the name under which `docker login` stores the login for Docker Hub.
	dockerHubKey = "https://index.docker.io/v1/"
	// legacyDockerConfig is the name of a file that has only the entries of "auths".
	legacyDockerConfig = ".dockercfg"
	// kubeletRoot is the default of a kubelet's --root-dir.
	kubeletRoot = "/var/lib/kubelet"
)

// dockerConfig is the part of Docker's config.json about logins. The zero value has none.
type dockerConfig struct {
	path    string
	logins  []Credential
	helpers map[string]string // credHelpers: the helper's name by registry
	store   string            // credsStore: the helper for all other registries
}

// dockerConfigPaths returns the files to look for, in order. Docker's variable DOCKER_CONFIG replaces the kubelet's search path.
func (s Sources) dockerConfigPaths() []string {
	if s.DockerConfig != "" {
		return []string{s.DockerConfig}
	}
	if dir := os.Getenv("DOCKER_CONFIG"); dir != "" {
		return []string{filepath.Join(dir, "config.json")}
	}
	var current, legacy []string
	for _, dir := range []string{cmp.Or(s.DataDir, kubeletRoot), kubeletRoot} {
		current, legacy = append(current, filepath.Join(dir, "config.json")), append(legacy, filepath.Join(dir, legacyDockerConfig))
	}
	for _, dir := range []string{cmp.Or(outbound.HomeDir(), "/"), "/"} {
		current, legacy = append(current, filepath.Join(dir, ".docker/config.json")), append(legacy, filepath.Join(dir, legacyDockerConfig))
	}
	return slices.Compact(append(current, legacy...))
}

// readDockerConfig returns the first file that exists and is valid, as a kubelet does, and the problems of the files up to that one.
func (s Sources) readDockerConfig() (_ dockerConfig, problems []error) {
	for _, path := range s.dockerConfigPaths() {
		data, err := textfile.Read(path)
		switch {
		case err != nil && s.DockerConfig != "":
			problems = append(problems, fmt.Errorf("runtime.dockerConfig: %w", err))
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			problems = append(problems, fmt.Errorf("cannot read Docker's configuration: %w", err))
		default:
			config, errs := parseDockerConfig(path, data)
			problems = append(problems, errs...)
			if config.path != "" {
				return config, problems
			}
		}
	}
	return dockerConfig{}, problems
}

func parseDockerConfig(path string, data []byte) (_ dockerConfig, problems []error) {
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	if filepath.Base(path) == legacyDockerConfig {
		data = slices.Concat([]byte(`{"auths":`), data, []byte("}"))
	}
	file := configfile.New(path)
	if file.LoadFromReader(bytes.NewReader(data)) != nil { // the error may quote a password
		return dockerConfig{}, []error{fmt.Errorf("%s is not a valid Docker config.json (invalid JSON, or an auth that is not user:password in "+
			"base64): repair the file, or recreate it with `docker login`", path)}
	}
	config := dockerConfig{path: path, helpers: map[string]string{}, store: file.CredentialsStore}
	for registry, helper := range file.CredentialHelpers {
		config.helpers[bareRegistry(registry)] = helper
	}
	for _, registry := range slices.Sorted(maps.Keys(file.AuthConfigs)) {
		switch auth := file.AuthConfigs[registry]; {
		case auth.Password != "" || auth.IdentityToken != "":
			config.logins = append(config.logins, Credential{bareRegistry(registry), auth.Username, auth.Password, auth.IdentityToken})
		case auth.RegistryToken != "":
			problems = append(problems, fmt.Errorf("%s: the registrytoken for %s is not supported: use auth or identitytoken", path, bareRegistry(registry)))
		}
	}
	mostSpecificFirst(config.logins)
	return config, problems
}

// queryHelper returns the login from the registry's credential helper, if any.
func (c dockerConfig) queryHelper(ctx context.Context, registry string, env []string) ([]Credential, error) {
	helper, own := c.helpers[registry]
	if !own {
		helper = c.store
	}
	if helper == "" {
		return nil, nil
	}
	server := dockerKey(registry)
	run := &helperRun{}
	found, err := client.Get(func(args ...string) client.Program {
		run.start = func(input []byte) ([]byte, error) {
			return runProgram(ctx, helperPrefix+helper, args, append(slices.Clip(env), "DOCKER_CONFIG="+filepath.Dir(c.path)), input)
		}
		return run
	}, server)
	switch {
	case credentials.IsErrCredentialsNotFound(err) || (err == nil && found.Secret == ""):
		return nil, nil
	case err != nil: // it quotes the helper's output
		return nil, fmt.Errorf("%s: the credential helper failed: %w: run `echo %s | %s get` to see why",
			c.path, cmp.Or(run.err, errors.New("its output is not a login in JSON")), server, helperPrefix+helper)
	case found.Username == tokenUser:
		return []Credential{{Registry: registry, IdentityToken: found.Secret}}, nil
	}
	return []Credential{{Registry: registry, Username: found.Username, Password: found.Secret}}, nil
}

// dockerKey returns the name under which Docker stores the login for a registry.
func dockerKey(registry string) string {
	if registry == "docker.io" {
		return dockerHubKey
	}
	return registry
}

// helperRun is a client.Program with a time limit. The library's own has none, and copies the helper's standard error to the log.
type helperRun struct {
	start func(input []byte) ([]byte, error)
	input []byte
	err   error
}

func (r *helperRun) Input(in io.Reader) { r.input, _ = io.ReadAll(in) } // the library passes a string reader, which cannot fail

func (r *helperRun) Output() (output []byte, err error) {
	output, r.err = r.start(r.input)
	return output, r.err
}

// describe returns a text for the logins in the file and for each helper.
func (c dockerConfig) describe() (texts []string) {
	var registries []string
	for _, login := range c.logins {
		registries = append(registries, login.Registry)
	}
	slices.Sort(registries)
	if len(registries) > 0 {
		texts = append(texts, fmt.Sprintf("logins for %s in %s", strings.Join(registries, ", "), c.path))
	}
	for _, registry := range slices.Sorted(maps.Keys(c.helpers)) {
		if helper := c.helpers[registry]; helper != "" {
			texts = append(texts, fmt.Sprintf("logins for %s from %s (%s)", registry, helperPrefix+helper, c.path))
		}
	}
	if c.store != "" {
		texts = append(texts, fmt.Sprintf("logins from %s (%s)", helperPrefix+c.store, c.path))
	}
	return texts
}

// missingHelpers returns an error for each helper that is not installed.
func (c dockerConfig) missingHelpers() (problems []error) {
	helpers := append(slices.Collect(maps.Values(c.helpers)), c.store)
	slices.Sort(helpers)
	for _, helper := range slices.Compact(helpers) {
		if _, err := exec.LookPath(helperPrefix + helper); helper != "" && err != nil {
			problems = append(problems, fmt.Errorf("%s: the credential helper %s is not in PATH: install it, or remove it from the file", c.path, helperPrefix+helper))
		}
	}
	return problems
}
