package manifest

import (
	"strings"
	"testing"

	"github.com/picketd/picket/internal/manifest/clustercidr"
)

func TestClusterCIDRIsValidated(t *testing.T) {
	old := mustDecode(t, "{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {perNodeHostBits: 8, ipv4: 10.244.0.0/16}}").Objects[0]
	for spec, want := range map[clustercidr.Spec]string{
		{PerNodeHostBits: 8}:                                "set ipv4, ipv6 or both",
		{IPv4: "10.244.0.0/16"}:                             "must be at least 4",
		{PerNodeHostBits: 17, IPv4: "10.244.0.0/16"}:        "must be at most 16",
		{PerNodeHostBits: 8, IPv4: "fd00::/64"}:             "other IP family",
		{PerNodeHostBits: 8, IPv4: "10.244.0.1/16"}:         "write 10.244.0.0/16",
		{PerNodeHostBits: 8, IPv6: "::ffff:10.244.0.0/112"}: "special purposes",
	} {
		changed := old.DeepCopyObject().(*clustercidr.ClusterCIDR)
		changed.Spec = spec
		if errs := Validate(changed, nil); len(errs) != 1 || !strings.Contains(errs[0].Error(), want) {
			t.Errorf("%+v: got %v, want %q", spec, errs, want)
		}
		if errs := Validate(changed, old); len(errs) != 1 || !strings.Contains(errs[0].Error(), "immutable") {
			t.Errorf("an update to %+v: got %v", spec, errs)
		}
	}
}
