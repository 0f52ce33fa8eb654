package fleet

import (
	"encoding/base64"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/podspec"
)

// A voucher is an annotation with the certificate and the signature of the door that sent a bare pod or a debug container to its host.
// Without it, a plain host could invent such a pod.
const (
	// annotationVoucher is for the ConfigMaps and Secrets of a bare pod.
	annotationVoucher = "picket.io/voucher"
	// annotationImageVoucher is for the images of a bare pod.
	annotationImageVoucher = "picket.io/image-voucher"
	// debugVoucherPrefix, followed by the name of a debug container, is for that container's image, ConfigMaps and Secrets. The value
	// starts with the pod's namespace and a colon, because a host does not report the namespace of a pod that has a template.
	debugVoucherPrefix = "voucher.picket.io/"
)

// Vouch implements api.Options.Vouch.
func (f *Connection) Vouch(node string, p *corev1.Pod) error {
	if len(p.Spec.EphemeralContainers) > 0 {
		return f.vouchForDebug(node, p)
	}
	delete(p.Annotations, annotationVoucher)
	delete(p.Annotations, annotationImageVoucher)
	if len(manifest.PodRefs(p.Namespace, &p.Spec)) > 0 {
		if err := f.addVoucher(p, annotationVoucher, "", f.voucherMessage(node, p)); err != nil {
			return err
		}
	}
	if f.IsDoor(node) || manifest.OnlyFromRegistry(p.Annotations) {
		return nil
	}
	return f.addVoucher(p, annotationImageVoucher, "", f.imageMessage(node, p))
}

func (f *Connection) vouchForDebug(node string, p *corev1.Pod) error {
	if f.IsDoor(node) {
		return nil
	}
	for _, c := range p.Spec.EphemeralContainers {
		if len(validation.IsDNS1123Label(c.Name)) > 0 {
			continue // the host rejects the container
		}
		if err := f.addVoucher(p, debugVoucherPrefix+c.Name, p.Namespace+":", f.debugMessage(node, p.Namespace, p.UID, c)); err != nil {
			return err
		}
	}
	return nil
}

// addVoucher signs a message, and sets an annotation to prefix and the voucher.
func (f *Connection) addVoucher(p *corev1.Pod, key, prefix string, message []byte) error {
	var certificate []byte
	signature, err := f.auth.Sign(func(_ cluster.Signer, credential []byte) []byte {
		certificate = credential
		return message
	})
	if err != nil {
		return fmt.Errorf("cannot sign the pod's access to its ConfigMaps, Secrets and images: %w", err)
	}
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, key, prefix+base64.StdEncoding.EncodeToString(certificate)+"."+base64.StdEncoding.EncodeToString(signature))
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

// imageMessage is voucherMessage for annotationImageVoucher.
func (f *Connection) imageMessage(node string, p *corev1.Pod) []byte {
	return lengthPrefixed(append([]string{"picket image voucher", f.Settings.Name, node, p.Namespace, p.Name}, podspec.ImageReferences(&p.Spec)...))
}

// debugMessage is voucherMessage for a debug container.
func (f *Connection) debugMessage(node, namespace string, pod types.UID, c corev1.EphemeralContainer) []byte {
	parts := []string{"picket debug voucher", f.Settings.Name, node, namespace, string(pod), c.Name, c.Image}
	for _, ref := range manifest.PodRefs(namespace, podspec.Debug(c)) {
		parts = append(parts, objects.Key(ref))
	}
	return lengthPrefixed(parts)
}

// lengthPrefixed joins the parts of a message. A separator would be ambiguous, because a host chooses the UIDs of its pods.
func lengthPrefixed(parts []string) (message []byte) {
	for _, part := range parts {
		message = fmt.Appendf(message, "%d:%s", len(part), part)
	}
	return message
}

// hasContentVoucher reports whether a door has sent a bare pod with these ConfigMaps and Secrets to its host.
func (f *Connection) hasContentVoucher(node string, p *corev1.Pod) bool {
	return f.isVoucherFor(p.Annotations[annotationVoucher], f.voucherMessage(node, p))
}

// hasImageVoucher is hasContentVoucher for images.
func (f *Connection) hasImageVoucher(node string, p *corev1.Pod) bool {
	return f.isVoucherFor(p.Annotations[annotationImageVoucher], f.imageMessage(node, p))
}

// HasDebugVoucher reports whether a door has sent a debug container to a host, for a pod in the namespace, which may be NamespaceAll.
func (f *Connection) HasDebugVoucher(node, namespace string, p *corev1.Pod, c corev1.EphemeralContainer) bool {
	signed, voucher, _ := strings.Cut(p.Annotations[debugVoucherPrefix+c.Name], ":")
	return (namespace == metav1.NamespaceAll || namespace == signed) && f.isVoucherFor(voucher, f.debugMessage(node, signed, p.UID, c))
}

func (f *Connection) isVoucherFor(voucher string, message []byte) bool {
	certificate, signature, _ := strings.Cut(voucher, ".")
	c, err := base64.StdEncoding.DecodeString(certificate)
	s, bad := base64.StdEncoding.DecodeString(signature)
	if err != nil || bad != nil {
		return false
	}
	by, err := f.auth.Verify(c, message, s)
	return err == nil && by.Door && f.refuseNotices(by) == nil
}
