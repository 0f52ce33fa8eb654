// Package podapi lets the pods of a host use that host's API as they would use Kubernetes' API: it has the host's certificate authority
// for pods, issues and verifies their tokens, listens on their address, and publishes the objects that every namespace has. Package api
// authorizes and serves the requests. Only requests for Leases involve another host.
package podapi

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

// DefaultAddress is the address of the API unless another is configured.
const DefaultAddress = "10.87.0.1"

// ListenPort is the port behind pod.APIPort, which stays free for pods on the host's network.
const ListenPort = wellknown.PodAPIPort

// Issuer gives the pods of this host their credentials. It implements pod.API, and is safe for concurrent use.
type Issuer struct {
	address netip.Addr
	node    string
	keyFile string
	cache   *cache.Cache
	keys    atomic.Pointer[keys] // nil until LoadKeys has succeeded
	offered atomic.Bool          // the host is suitable for the API; set by Endpoint
}

// NewIssuer returns the Issuer of a host. It issues nothing before LoadKeys has succeeded.
func NewIssuer(address netip.Addr, node, keyFile string, cache *cache.Cache) *Issuer {
	return &Issuer{address: address, node: node, keyFile: keyFile, cache: cache}
}

// LoadKeys reads the key file, or creates it if it is missing. After a success it does nothing. Do not call it concurrently.
func (i *Issuer) LoadKeys() error {
	if i.keys.Load() != nil {
		return nil
	}
	k, err := loadKeys(i.keyFile, i.address)
	if err == nil {
		i.keys.Store(k)
	}
	return err
}

var errNoKeys = errors.New("the host has no keys for the pod API: see the Node's condition PodAPIUnavailable")

// Serves reports whether the pod's containers get the API's address and a token. While the keys are missing, only pods that need a token
// wait for them.
func (i *Issuer) Serves(p *corev1.Pod) bool {
	return i.offered.Load() && (i.keys.Load() != nil || pod.NeedsToken(p, i))
}

// isNeeded reports whether a pod of this host needs a token.
func (i *Issuer) isNeeded() bool {
	return slices.ContainsFunc(i.cache.List(pods.Resource, "", nil, fields.OneTermEqualSelector("spec.nodeName", i.node)), func(o cache.Object) bool {
		p := o.(*corev1.Pod)
		return !pods.IsFinished(p) && pod.NeedsToken(p, i)
	})
}

// Address returns the IP address at which pods reach the API.
func (i *Issuer) Address() string { return i.address.String() }

// ListenAddress returns where the API listens. It is zero for a nil Issuer, which means that the API is disabled.
func (i *Issuer) ListenAddress() netip.AddrPort {
	if i == nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(i.address, ListenPort)
}

// CACertificate returns the certificate of the host's authority for pods, in PEM form.
func (i *Issuer) CACertificate() ([]byte, error) {
	k := i.keys.Load()
	if k == nil {
		return nil, errNoKeys
	}
	return k.caPEM, nil
}

// ServiceAccount returns a ServiceAccount. The caller must not change it.
func (i *Issuer) ServiceAccount(namespace, name string) (*corev1.ServiceAccount, bool) {
	o, _ := i.cache.Get(objects.Resources[manifest.KindServiceAccount], namespace, name)
	account, ok := o.(*corev1.ServiceAccount)
	return account, ok
}

// ParseAddress parses the API's address. podCIDR has the subnets of the built-in pod network, separated by commas. They may contain
// DefaultAddress, because a configuration that does not mention the API must stay valid; Endpoint then does not offer the API.
func ParseAddress(text, podCIDR string) (netip.Addr, error) {
	address, err := netip.ParseAddr(text)
	if err != nil || !address.Is4() {
		return netip.Addr{}, fmt.Errorf("%q is not an IPv4 address without a port, such as 10.87.0.1", text)
	}
	if !address.IsGlobalUnicast() {
		return netip.Addr{}, fmt.Errorf("%s is a loopback, link-local or other special address: choose an unused private address, such as 10.87.0.1", text)
	}
	for cidr := range strings.SplitSeq(podCIDR, ",") {
		if subnet, err := netip.ParsePrefix(cidr); err == nil && subnet.Contains(address) && text != DefaultAddress {
			return netip.Addr{}, fmt.Errorf("%s is in runtime.podCIDR %s: choose an unused address outside it", text, cidr)
		}
	}
	return address, nil
}
