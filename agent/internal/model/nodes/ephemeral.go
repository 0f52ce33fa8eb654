package nodes

import (
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/spec/hostlabels"
)

// labelIdentity ties the stored Node of an ephemeral host to that host, and is never shown. Its value is ISSUED-KEY: when the host's
// certificate was issued, and a hash of its key.
const labelIdentity = "picket.io/host-identity"

func hashKey(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return fmt.Sprintf("%x", sum[:16])
}

// TieToHost records the certificate of an ephemeral host in the Node that is to be stored.
func TieToHost(section *corev1.Node, cert *x509.Certificate) {
	delete(section.Labels, labelIdentity)
	if cert != nil && section.Labels[hostlabels.Ephemeral] == "true" {
		section.Labels[labelIdentity] = fmt.Sprintf("%d-%s", pki.Issued(cert).Unix(), hashKey(cert))
	}
}

// IsOfEarlierHost reports whether a stored Node belongs to an ephemeral host whose name another host has taken: the name has a later
// certificate, for another key. A rotation of the authority keeps the key.
func IsOfEarlierHost(stored metav1.Object, certificateOf func(name string) *x509.Certificate) bool {
	seconds, key, tied := strings.Cut(stored.GetLabels()[labelIdentity], "-")
	if !tied {
		return false
	}
	issued, err := strconv.ParseInt(seconds, 10, 64)
	cert := certificateOf(stored.GetName())
	return err == nil && cert != nil && pki.Issued(cert).Unix() > issued && hashKey(cert) != key
}

// IsCleared reports whether a stored Node is that of an ephemeral host, and has no labels, taints or cordon from users.
func IsCleared(stored *corev1.Node) bool {
	return stored.Labels[labelIdentity] != "" && len(stored.Labels) == 2 && len(stored.Spec.Taints) == 0 && !stored.Spec.Unschedulable
}
