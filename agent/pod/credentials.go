package pod

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/text/plaintext"
	"github.com/picketd/picket/runtime"
)

func (p *imagePuller) pullCredentials() []runtime.Credential {
	spec := &p.pod.Spec
	if accounts, ok := p.cfg.Objects.(podspec.Accounts); ok {
		spec = podspec.WithAccountSecrets(accounts, p.pod.Namespace, spec)
	}
	return Credentials(p.cfg.Objects, p.pod.Namespace, spec.ImagePullSecrets, p.onUnusableSecret)
}

// Credentials returns the logins in imagePullSecrets. As with the kubelet, a missing or broken secret fails no pull, because the registry may
// not require a login: reportUnusableSecret is called for it.
func Credentials(o Objects, namespace string, secrets []corev1.LocalObjectReference, noLogin func(secret, why string)) []runtime.Credential {
	var all []runtime.Credential
	for _, ref := range secrets {
		secret, ok := o.Secret(namespace, ref.Name)
		if !ok {
			noLogin(ref.Name, "it does not exist")
			continue
		}
		found, err := parseCredentials(secret)
		if err != nil {
			noLogin(ref.Name, err.Error())
			continue
		}
		all = append(all, found...)
	}
	return all
}

// reportUnusableSecret records the kubelet's event for a pull that is tried without one of its secrets.
func (w *Worker) reportUnusableSecret(secret, why string) {
	w.post(func(m *machine, _ time.Time) {
		m.report(corev1.EventTypeWarning, reasons.FailedToRetrieveImagePullSecret,
			"Unable to retrieve image pull secret %s (%s); attempting to pull the image may not succeed.", secret, why)
	})
}

// dockerLogin is one entry of a docker config's auths.
type dockerLogin struct {
	Auth          string `json:"auth"`
	Username      string `json:"username"`
	Password      string `json:"password"`
	IdentityToken string `json:"identitytoken"`
}

// parseCredentials reads a Secret of type kubernetes.io/dockerconfigjson or kubernetes.io/dockercfg. The longest registry name comes first,
// so that the login for a path precedes the login for its host. Errors quote no content, because they appear in events.
func parseCredentials(secret *corev1.Secret) ([]runtime.Credential, error) {
	logins, key := map[string]dockerLogin{}, corev1.DockerConfigJsonKey
	var err error
	switch data, old := secret.Data[key], secret.Data[corev1.DockerConfigKey]; {
	case data != nil:
		err = json.Unmarshal(plaintext.Decode(data), &struct {
			Auths *map[string]dockerLogin `json:"auths"`
		}{&logins})
	case old != nil:
		key = corev1.DockerConfigKey
		err = json.Unmarshal(plaintext.Decode(old), &logins)
	default:
		return nil, fmt.Errorf("it has no key %s", key)
	}
	if err != nil {
		return nil, fmt.Errorf("its key %s is not a Docker configuration in JSON format", key)
	}
	var all []runtime.Credential
	for i, registry := range slices.Sorted(maps.Keys(logins)) {
		c, err := logins[registry].toCredential(registry)
		if err != nil {
			return nil, fmt.Errorf("key %s, login %d (sorted by registry name): %w", key, i+1, err)
		}
		all = append(all, c)
	}
	slices.SortStableFunc(all, func(a, b runtime.Credential) int { return len(b.Registry) - len(a.Registry) })
	return all, nil
}

func (l dockerLogin) toCredential(registry string) (runtime.Credential, error) {
	c := runtime.Credential{
		Registry: registryHost(registry), Username: l.Username, Password: l.Password, IdentityToken: l.IdentityToken,
	}
	if l.Auth == "" {
		return c, nil
	}
	plain, err := base64.StdEncoding.DecodeString(l.Auth)
	if err != nil {
		plain, err = base64.RawStdEncoding.DecodeString(l.Auth)
		if err != nil {
			return c, errors.New("auth is not valid base64")
		}
	}
	user, password, ok := strings.Cut(string(plain), ":")
	if !ok {
		return c, errors.New("auth does not have the form user:password")
	}
	c.Username, c.Password = user, password
	return c, nil
}

// registryHost removes what docker login adds to a registry's name: https://index.docker.io/v1/ is docker.io.
func registryHost(registry string) string {
	registry = strings.TrimPrefix(strings.TrimPrefix(registry, "https://"), "http://")
	for _, suffix := range []string{"/", "/v1", "/v2"} {
		registry = strings.TrimSuffix(registry, suffix)
	}
	if registry == "index.docker.io" || registry == "registry-1.docker.io" {
		return "docker.io"
	}
	return registry
}
