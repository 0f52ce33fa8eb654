package services

import (
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
)

func serviceAt(address string) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: address, ClusterIPs: []string{address}},
	}
}

func TestWhichAddressesAreAssigned(t *testing.T) {
	for _, c := range []struct {
		cidr, used, first, last string
		count                   int
	}{
		{"10.0.0.0/28", "10.0.0.1", "10.0.0.2", "10.0.0.14", 13},
		{"10.0.0.0/27", "10.0.0.10", "10.0.0.16", "10.0.0.30", 15},
		{"10.0.0.0/23", "10.0.1.0", "10.0.0.32", "10.0.1.254", 478},
		{"fd00::/123", "fd00::1e", "fd00::10", "fd00::1d", 14},
	} {
		cidr := netip.MustParsePrefix(c.cidr)
		p := newPool([]netip.Prefix{cidr}, []*corev1.Service{serviceAt(c.used)})
		var got []netip.Addr
		for range c.count + 1 {
			if address, err := p.take(serviceAt(""), manifest.FamilyOf(cidr.Addr())); err == nil {
				got = append(got, address)
			}
		}
		slices.SortFunc(got, netip.Addr.Compare)
		if len(got) != c.count || got[0].String() != c.first || got[c.count-1].String() != c.last {
			t.Errorf("%s: got %v, want %d addresses from %s to %s", c.cidr, got, c.count, c.first, c.last)
		}
	}
}

func TestWhichAddressesMayBeRequested(t *testing.T) {
	p := newPool([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}, []*corev1.Service{serviceAt("10.0.0.10")})
	for address, allowed := range map[string]bool{
		"10.0.0.0": false, "10.0.0.1": true, "10.0.0.10": false, "10.0.0.254": true, "10.0.0.255": false, "10.0.1.1": false, "fd00::1": false,
	} {
		if err := p.checkRequest(netip.MustParseAddr(address)); (err == nil) != allowed {
			t.Errorf("%s: got %v, want allowed=%t", address, err, allowed)
		}
	}
}

func TestRepeatedFamilyGetsNoAddresses(t *testing.T) {
	p, s := newPool([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}, nil), serviceAt("")
	s.Spec.ClusterIPs, s.Spec.Ports = nil, []corev1.ServicePort{{Port: 80}}
	s.Spec.IPFamilies = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv4Protocol}
	if problem := p.admit(s, nil); problem == nil {
		t.Errorf("the Service got %v", s.Spec.ClusterIPs)
	}
}
