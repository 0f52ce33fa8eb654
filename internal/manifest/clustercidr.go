package manifest

import (
	"errors"
	"fmt"
	"net/netip"

	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/manifest/clustercidr"
)

// minHostBits is the size of the smallest pod range: 16 addresses.
const minHostBits = 4

// unusableRanges cannot hold the addresses of pods: unspecified, loopback, link-local, multicast, reserved and IPv4-mapped addresses.
var unusableRanges = []string{"0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4", "255.255.255.255/32", "::/8", "fe80::/10", "ff00::/8"}

// ParsePodRange reads a range of pod addresses in CIDR notation.
func ParsePodRange(text string) (netip.Prefix, error) {
	prefix, err := netip.ParsePrefix(text)
	switch {
	case err != nil:
		return prefix, errors.New("must be a range in CIDR notation, such as 10.244.0.0/16 or fd00:10:244::/112")
	case prefix != prefix.Masked():
		return prefix, fmt.Errorf("must begin with the first address of the range: write %s", prefix.Masked())
	case prefix.Addr().BitLen()-prefix.Bits() < minHostBits:
		return prefix, fmt.Errorf("must have at least %d addresses", 1<<minHostBits)
	}
	for _, unusable := range unusableRanges {
		if netip.MustParsePrefix(unusable).Overlaps(prefix) {
			return prefix, fmt.Errorf("must not overlap %s, which is reserved for special purposes", unusable)
		}
	}
	return prefix, nil
}

// validateClusterCIDR validates the spec. old is nil on create.
func validateClusterCIDR(c, old *clustercidr.ClusterCIDR) (errs field.ErrorList) {
	path, bits := field.NewPath("spec"), int(c.Spec.PerNodeHostBits)
	if old != nil && old.Spec != c.Spec {
		return field.ErrorList{field.Forbidden(path, "field is immutable: to add addresses, create another ClusterCIDR")}
	}
	if c.Spec.IPv4 == "" && c.Spec.IPv6 == "" {
		errs = append(errs, field.Required(path, "set ipv4, ipv6 or both"))
	}
	if bits < minHostBits {
		errs = append(errs, field.Invalid(path.Child("perNodeHostBits"), bits, fmt.Sprintf("must be at least %d; 8 gives each host 256 addresses", minHostBits)))
	}
	for _, family := range [][2]string{{"ipv4", c.Spec.IPv4}, {"ipv6", c.Spec.IPv6}} {
		name, text := family[0], family[1]
		switch prefix, err := ParsePodRange(text); {
		case text == "":
		case err != nil:
			errs = append(errs, field.Invalid(path.Child(name), text, err.Error()))
		case prefix.Addr().Is4() != (name == "ipv4"):
			errs = append(errs, field.Invalid(path.Child(name), text, "is a range of the other IP family"))
		case bits > prefix.Addr().BitLen()-prefix.Bits():
			errs = append(errs, field.Invalid(path.Child("perNodeHostBits"), bits, fmt.Sprintf("must be at most %d, the host bits of %s", prefix.Addr().BitLen()-prefix.Bits(), text)))
		}
	}
	return errs
}
