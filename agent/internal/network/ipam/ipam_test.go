package ipam

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestTakeUsesEveryFreeBlockOnce(t *testing.T) {
	for _, c := range []struct {
		pool       string
		bits, want int
		taken      []string
	}{
		{"10.244.0.0/16", 24, 256, nil},
		{"10.244.0.0/16", 24, 126, []string{"10.244.0.0/24", "10.244.0.0/17", "10.244.200.7/32", "10.244.255.0/25"}},
		{"10.244.0.0/16", 24, 0, []string{"10.0.0.0/8", "10.244.3.0/24"}},
		{"255.255.255.248/29", 32, 8, []string{"::/0"}},
		{"fd00::/58", 64, 64, []string{"0.0.0.0/0"}},
		{"fd00::/16", 128, 0, []string{"fd00::/17", "fd00:8000::/17"}},
		{"10.244.0.0/24", 16, 0, nil},
	} {
		var set Set
		var blocks []netip.Prefix
		for _, s := range c.taken {
			blocks = append(blocks, netip.MustParsePrefix(s))
			set.Add(netip.MustParsePrefix(s))
		}
		pool := netip.MustParsePrefix(c.pool)
		for i := range c.want + 1 {
			block, ok := set.Take(fmt.Sprint("host-", i), pool, c.bits)
			if ok != (i < c.want) {
				t.Fatalf("%+v: block %d is %v, %v", c, i, block, ok)
			}
			if ok && (block.Bits() != c.bits || !pool.Contains(block.Addr()) || slices.ContainsFunc(blocks, block.Overlaps)) {
				t.Fatalf("%+v: %v is not a free block of the pool", c, block)
			}
			blocks = append(blocks, block)
		}
	}
}

func TestTakeDependsOnTheHolder(t *testing.T) {
	take := func(holder string) netip.Prefix {
		block, _ := new(Set).Take(holder, netip.MustParsePrefix("10.244.0.0/16"), 24)
		return block
	}
	if first, again, other := take("a"), take("a"), take("b"); first != again || first == other {
		t.Errorf("a gets %v and %v, b gets %v", first, again, other)
	}
}

func TestConflicts(t *testing.T) {
	claim := func(holder, block string, moves int, since int64) Claim {
		return Claim{Holder: holder, Block: netip.MustParsePrefix(block), Moves: moves, Since: time.Unix(since, 0)}
	}
	claims := []Claim{
		claim("alone", "10.0.9.0/24", 3, 9),
		claim("old", "10.0.0.0/24", 0, 1), claim("new", "10.0.0.0/23", 0, 2), claim("beside", "10.0.1.0/24", 0, 3),
		claim("first", "10.0.2.0/24", 0, 9), claim("moved", "10.0.2.0/24", 1, 1),
		claim("a", "fd00::1/128", 0, 1), claim("b", "fd00::1/128", 0, 1),
	}
	want := []string{"b to a", "new to old", "moved to first"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		random.Shuffle(len(claims), func(i, j int) { claims[i], claims[j] = claims[j], claims[i] })
		var got []string
		for _, c := range Conflicts(claims) {
			got = append(got, c.Loser.Holder+" to "+c.Winner.Holder)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}
