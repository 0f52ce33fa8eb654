package podranges

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/manifest/clustercidr"
)

func prefixes(text string) (list []netip.Prefix) {
	for field := range strings.FieldsSeq(text) {
		list = append(list, netip.MustParsePrefix(field))
	}
	return list
}

func TestWhichRangesAHostGets(t *testing.T) {
	const a4, a6, b4 = "10.0.0.0/24", "fd00::/120", "10.1.0.0/24" // each has room for one host
	pools := []*clustercidr.ClusterCIDR{
		{Spec: clustercidr.Spec{PerNodeHostBits: 8, IPv4: a4, IPv6: a6}},
		{Spec: clustercidr.Spec{PerNodeHostBits: 8, IPv4: b4}},
	}
	for _, c := range []struct{ what, busy, idle, keep, want string }{
		{what: "both families of the oldest pool", want: a4 + " " + a6},
		{what: "the next pool if one family is full", busy: a6, want: b4},
		{what: "no range with a reserved address", busy: "10.0.0.7/32", want: b4},
		{what: "a free range before that of an idle host", idle: a4, want: b4},
		{what: "the range of an idle host if no other is free", busy: a4, idle: b4, want: b4},
		{what: "only the missing family, IPv4 first", keep: "fd01::/120", want: a4 + " fd01::/120"},
		{what: "nothing if the missing family is full", busy: a6, keep: "10.9.0.0/24"},
		{what: "nothing if all pools are full", busy: a4 + " " + b4},
	} {
		l := &ledger{pools: pools, busy: setOf(prefixes(c.busy)), taken: setOf(prefixes(c.busy + " " + c.idle))}
		got := l.choose("first", prefixes(c.keep))
		if !slices.Equal(got, prefixes(c.want)) {
			t.Errorf("%s: got %v, want [%s]", c.what, got, c.want)
		}
		for _, block := range l.choose("second", nil) {
			if overlapsAny(got, block) {
				t.Errorf("%s: the next host also gets %s", c.what, block)
			}
		}
	}
}
