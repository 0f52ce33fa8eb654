package fleet

import (
	"encoding/base64"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// annotationVoucher is set on bare pods that reference ConfigMaps or Secrets. It holds the certificate and the signature of the door that
// sent the pod to its host. Without it, a host could invent such a pod.
const annotationVoucher = "picket.io/voucher"

// Vouch implements api.Options.Vouch.
func (f *Connection) Vouch(node string, p *corev1.Pod) error {
	delete(p.Annotations, annotationVoucher)
	if !f.IsProtected() || len(manifest.PodRefs(p.Namespace, &p.Spec)) == 0 {
		return nil
	}
	var certificate []byte
	signature, err := f.auth.Sign(func(_ cluster.Signer, credential []byte) []byte {
		certificate = credential
		return f.voucherMessage(node, p)
	})
	if err != nil {
		return fmt.Errorf("cannot sign the pod's access to its ConfigMaps and Secrets: %w", err)
	}
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotationVoucher, base64.StdEncoding.EncodeToString(certificate)+"."+base64.StdEncoding.EncodeToString(signature))
	return nil
}

// voucherMessage returns the message that a door signs: the pod, its host, and the ConfigMaps and Secrets that it references.
func (f *Connection) voucherMessage(node string, p *corev1.Pod) []byte {
	parts := []string{"picket pod voucher", f.Settings.Name, node, p.Namespace, p.Name}
	for _, ref := range manifest.PodRefs(p.Namespace, &p.Spec) {
		parts = append(parts, objects.Key(ref))
	}
	return []byte(strings.Join(parts, "\x00"))
}

// isVouched reports whether a door has sent this pod to its host.
func (f *Connection) isVouched(node string, p *corev1.Pod) bool {
	certificate, signature, _ := strings.Cut(p.Annotations[annotationVoucher], ".")
	c, err := base64.StdEncoding.DecodeString(certificate)
	s, bad := base64.StdEncoding.DecodeString(signature)
	if err != nil || bad != nil {
		return false
	}
	by, err := f.auth.Verify(c, f.voucherMessage(node, p), s)
	return err == nil && by.Door && f.refuseNotices(by) == nil
}
