// Package ipam divides address ranges among holders without a leader: pod ranges among hosts, and ClusterIPs among
// Services. A single address is a block of full length (see [Single]).
//
// Doors in different network partitions may assign the same block to different holders. [Set.Take] makes that rare, and
// [Conflicts] determines who gives way, with the same result on every door. The package does no I/O and has no clock.
package ipam

import (
	"cmp"
	"crypto/sha256"
	"net/netip"
	"slices"
	"time"
)

// Single returns the block that contains only addr.
func Single(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

// Last returns the highest address of a valid block.
func Last(block netip.Prefix) netip.Addr {
	return fill(block, slices.Repeat([]byte{0xff}, block.Addr().BitLen()/8))
}

// fill returns the address in block whose remaining bits are those of pattern.
func fill(block netip.Prefix, pattern []byte) netip.Addr {
	bytes := block.Masked().Addr().AsSlice()
	for bit := block.Bits(); bit < len(bytes)*8; bit++ {
		bytes[bit/8] |= pattern[bit/8] & (0x80 >> (bit % 8))
	}
	addr, _ := netip.AddrFromSlice(bytes)
	return addr
}

// A Set holds the blocks that are taken, of any size and of both IP families. The zero value is an empty set.
type Set struct {
	blocks []netip.Prefix // sorted and disjoint
}

// span returns the indexes from and to of the blocks that overlap block. If there are none, both are its position.
func (s *Set) span(block netip.Prefix) (from, to int) {
	from, _ = slices.BinarySearchFunc(s.blocks, block.Addr(), func(b netip.Prefix, a netip.Addr) int {
		return b.Addr().Compare(a)
	})
	if from > 0 && s.blocks[from-1].Overlaps(block) {
		from--
	}
	for to = from; to < len(s.blocks) && s.blocks[to].Overlaps(block); {
		to++
	}
	return from, to
}

// Add marks a block as taken. It may overlap blocks that are taken already. An invalid block is ignored.
func (s *Set) Add(block netip.Prefix) {
	if !block.IsValid() {
		return
	}
	block = block.Masked()
	if from, to := s.span(block); from == to || s.blocks[from].Bits() > block.Bits() {
		s.blocks = slices.Replace(s.blocks, from, to, block)
	}
}

// Overlap returns the last taken block that overlaps block, if there is one.
func (s *Set) Overlap(block netip.Prefix) (netip.Prefix, bool) {
	from, to := s.span(block.Masked())
	if from == to {
		return netip.Prefix{}, false
	}
	return s.blocks[to-1], true
}

// Take chooses a free block with the prefix length bits in pool, and adds it to the set. It returns false if there is
// none.
//
// The search starts at a hash of the holder's name. So doors that cannot reach each other usually choose the same block
// for the same holder, and different blocks for different holders.
func (s *Set) Take(holder string, pool netip.Prefix, bits int) (netip.Prefix, bool) {
	if !pool.IsValid() || bits < pool.Bits() || bits > pool.Addr().BitLen() {
		return netip.Prefix{}, false
	}
	hash := sha256.Sum256([]byte(holder))
	for _, addr := range []netip.Addr{fill(pool, hash[:]), pool.Masked().Addr()} {
		for pool.Contains(addr) {
			block := netip.PrefixFrom(addr, bits).Masked()
			taken, found := s.Overlap(block)
			if !found {
				s.Add(block)
				return block, true
			}
			if taken.Bits() < bits {
				block = taken
			}
			addr = Last(block).Next()
		}
	}
	return netip.Prefix{}, false
}

// A Claim is a block that is assigned to a holder. A holder with two IP families has two claims. All fields must come
// from replicated data, so that every door ranks the claims alike.
type Claim struct {
	Holder string
	Block  netip.Prefix

	// Moves is the number of times that the holder has given way. A replacement may collide with a claim that the
	// assigning door has not received yet. That claim must not change, whatever the clocks say, so fewer moves win.
	Moves int

	// Since is the time of the assignment. Among claims with equally many moves, the earliest wins.
	Since time.Time
}

func compareClaims(a, b Claim) int {
	return cmp.Or(cmp.Compare(a.Moves, b.Moves), a.Since.Compare(b.Since), cmp.Compare(a.Holder, b.Holder),
		a.Block.Addr().Compare(b.Block.Addr()), cmp.Compare(a.Block.Bits(), b.Block.Bits()))
}

// A Conflict is a claim that must give way, and a claim that overlaps it and stays.
type Conflict struct {
	Loser, Winner Claim
}

// Conflicts returns the claims that must give way so that the others do not overlap. The result does not depend on the
// order of the claims. Claims with an invalid block are ignored.
func Conflicts(claims []Claim) []Conflict {
	var (
		kept      Set
		conflicts []Conflict
	)
	winners := make(map[netip.Prefix]Claim, len(claims))
	for _, claim := range slices.SortedFunc(slices.Values(claims), compareClaims) {
		if block, found := kept.Overlap(claim.Block); found {
			conflicts = append(conflicts, Conflict{Loser: claim, Winner: winners[block]})
			continue
		}
		kept.Add(claim.Block)
		winners[claim.Block.Masked()] = claim
	}
	return conflicts
}
