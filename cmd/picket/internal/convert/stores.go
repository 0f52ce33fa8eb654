package convert

import (
	"bytes"
	"regexp"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
)

// fileStore is a ConfigMap or a Secret that holds mounted files.
type fileStore interface {
	// isTaken reports whether a file with this content needs another key.
	isTaken(key string, content []byte) bool
	put(key string, content []byte)
	volume(items []corev1.KeyToPath, mode *int32, owner *int64) corev1.VolumeSource
	// subject is the name of the volume for single files.
	subject() string
}

type configStore struct{ *corev1.ConfigMap }

func (m configStore) isTaken(key string, _ []byte) bool {
	_, isText := m.Data[key]
	return isText || m.BinaryData[key] != nil
}

// notInYAML matches the characters that a YAML parser rejects or changes.
var notInYAML = regexp.MustCompile(`[\x{7f}-\x{9f}\x{fffe}\x{ffff}]`)

func (m configStore) put(key string, content []byte) {
	if utf8.Valid(content) && !notInYAML.Match(content) {
		m.Data[key] = string(content)
	} else {
		m.BinaryData[key] = content
	}
}

func (m configStore) volume(items []corev1.KeyToPath, mode *int32, owner *int64) corev1.VolumeSource {
	reference := corev1.LocalObjectReference{Name: m.Name}
	return corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: reference, Items: items, DefaultMode: mode, DefaultUser: owner}}
}

func (configStore) subject() string { return "config" }

// secretStore does not use stringData, because kubectl apply cannot remove a key from it.
type secretStore struct{ *corev1.Secret }

func (s secretStore) isTaken(key string, content []byte) bool {
	stored, ok := s.Data[key]
	return ok && !bytes.Equal(stored, content)
}

func (s secretStore) put(key string, content []byte) { s.Data[key] = append([]byte{}, content...) } // nil would be dropped

func (s secretStore) volume(items []corev1.KeyToPath, mode *int32, owner *int64) corev1.VolumeSource {
	return corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: s.Name, Items: items, DefaultMode: mode, DefaultUser: owner}}
}

func (secretStore) subject() string { return "secrets" }

var notInKey = regexp.MustCompile(`[^\w.-]`)

// putFile stores a file under an unused key, and returns the key.
func putFile(store fileStore, name string, content []byte) string {
	key := unusedName(strings.ReplaceAll(notInKey.ReplaceAllString(name, "_"), "..", "_"), func(key string) bool { return store.isTaken(key, content) })
	store.put(key, content)
	return key
}

// store returns the service's Secret or ConfigMap of that name, which it adds if necessary.
func (c *converter) store(name string, isSecret bool) fileStore {
	if isSecret {
		return secretStore{c.secret(name)}
	}
	m := findData[*corev1.ConfigMap](c, name)
	if m == nil {
		m = &corev1.ConfigMap{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: manifest.KindConfigMap}, Data: map[string]string{}, BinaryData: map[string][]byte{}}
		m.Name, c.data = name, append(c.data, m)
	}
	return configStore{m}
}

func (c *converter) hasStore(name string, isSecret bool) bool {
	if isSecret {
		return findData[*corev1.Secret](c, name) != nil
	}
	return findData[*corev1.ConfigMap](c, name) != nil
}

func (c *converter) secret(name string) *corev1.Secret {
	s := findData[*corev1.Secret](c, name)
	if s == nil {
		s = &corev1.Secret{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: manifest.KindSecret}, Data: map[string][]byte{}}
		s.Name, c.data = name, append(c.data, s)
	}
	return s
}

// findData returns the service's ConfigMap or Secret of that name, or nil.
func findData[T manifest.Object](c *converter, name string) (none T) {
	for _, object := range c.data {
		if found, ok := object.(T); ok && found.GetName() == name {
			return found
		}
	}
	return none
}
