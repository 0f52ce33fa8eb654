package prune

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	web    = Ref{"DaemonSet", "shop", "web"}
	config = Ref{"ConfigMap", "shop", "config"}
	shop   = Ref{"Namespace", "", "shop"}
	other  = Ref{"DaemonSet", "shop", "other"}
)

// webRemoved returns two doors that have both dropped web and its ConfigMap.
func webRemoved() Input {
	in := Input{Quiet: time.Minute, Stored: map[Ref]Stored{}, Uses: map[Ref][]Ref{web: {config}}}
	for _, ref := range []Ref{web, config, shop} {
		in.Stored[ref] = Stored{Birth: 1, Content: "c"}
	}
	for _, name := range []string{"a", "b"} {
		in.Doors = append(in.Doors, Door{Name: name, Inventory: &Inventory{
			Quiet: time.Hour, Defined: []Ref{other}, Dropped: []Dropped{{web, "web.yaml", 1, "c"}, {config, "web.yaml", 1, "c"}},
		}})
	}
	return in
}

func summarize(r Result) string {
	var words []string
	for _, o := range r.Objects {
		words = append(words, o.Name)
	}
	for _, k := range r.Kept {
		words = append(words, k.Name+":"+k.Reason)
	}
	for _, b := range r.Blockers {
		words = append(words, b.Host+"!"+b.Reason)
	}
	return strings.Join(words, " ")
}

func TestDecide(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(in *Input, b *Inventory)
		want   string
	}{
		{"removed from all doors", func(*Input, *Inventory) {}, "config web"},
		{"a door never had files", func(_ *Input, b *Inventory) { b.Defined, b.Dropped = nil, nil }, "config web"},
		{"a door still has the file", func(_ *Input, b *Inventory) { b.Defined, b.Dropped = []Ref{web, config}, nil }, "config:StillInFile web:StillInFile"},
		{"only the DaemonSet is still in a file", func(_ *Input, b *Inventory) { b.Defined = []Ref{web} }, "config:InUse web:StillInFile"},
		{"deleted", func(in *Input, _ *Inventory) { delete(in.Stored, web); delete(in.Uses, web) }, "config"},
		{"recreated", func(in *Input, _ *Inventory) { in.Stored[web] = Stored{Birth: 3, Content: "c"} }, "config:InUse"},
		{"applied since", func(in *Input, _ *Inventory) { in.Stored[web] = Stored{Birth: 1, Content: "d"} }, "config:InUse web:ChangedByHand"},
		{"applied before", func(in *Input, _ *Inventory) { in.Stored[config] = Stored{Birth: 1, Content: "c", ByHand: true} }, "web config:ChangedByHand"},
		{"a door dropped an older content", func(_ *Input, b *Inventory) { b.Dropped[0].Content = "b" }, "config web"},
		{"unreadable", func(in *Input, _ *Inventory) { in.Stored[config] = Stored{Birth: 1, Unreadable: true} }, "web config:Unreadable"},
		{"used by another DaemonSet", func(in *Input, _ *Inventory) { in.Uses[other] = []Ref{config} }, "web config:InUse"},
		{"a namespace", func(_ *Input, b *Inventory) { b.Dropped = []Dropped{{shop, "ns.yaml", 1, "c"}} }, "config web shop:Namespace"},
		{"a door is down", func(in *Input, _ *Inventory) { in.Doors[1].Inventory = nil }, "config web b!DoorUnreachable"},
		{"missing", func(_ *Input, b *Inventory) { *b = Inventory{Missing: true} }, "config web b!DirectoryMissing"},
		{"invalid", func(_ *Input, b *Inventory) { b.Error = "syntax" }, "config web b!InvalidFiles"},
		{"invalid, with nothing to delete", func(in *Input, b *Inventory) { b.Error, in.Stored = "syntax", nil }, "b!InvalidFiles"},
		{"too large", func(_ *Input, b *Inventory) { b.Truncated = true }, "config web b!TooManyObjects"},
		{"emptied", func(_ *Input, b *Inventory) { b.Defined = nil }, "config web b!DirectoryEmpty"},
		{"emptied on purpose", func(in *Input, b *Inventory) { b.Defined, in.AllowEmpty = nil, true }, "config web"},
		{"a file is being written", func(in *Input, b *Inventory) { b.Changing, in.Stored = true, nil }, "b!DirectoryChanging"},
		{"a change is not replicated", func(in *Input, b *Inventory) { in.Doors[0].Inventory.Objects, b.Objects = "1", "2" }, "config web b!DoorsDiffer"},
		{"a change is not replicated between new releases", func(in *Input, b *Inventory) {
			a := in.Doors[0].Inventory
			a.Objects, a.InEffect, b.Objects, b.InEffect = "1", "3", "2", "4"
		}, "config web b!DoorsDiffer"},
		{"an earlier release has the same objects", func(in *Input, b *Inventory) {
			a := in.Doors[0].Inventory
			a.Objects, a.InEffect, b.Objects = "1", "3", "1"
		}, "config web"},
		{"changed recently", func(_ *Input, b *Inventory) { b.Quiet = time.Second }, "config web b!DirectoryChanging"},
		{"changed recently, with nothing to delete", func(in *Input, b *Inventory) { b.Quiet, in.Stored = time.Second, nil }, ""},
	} {
		in := webRemoved()
		test.change(&in, in.Doors[1].Inventory)
		if got := summarize(Decide(in)); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func randomInput(r *rand.Rand) Input {
	in := Input{Stored: map[Ref]Stored{}, Uses: map[Ref][]Ref{}}
	var refs []Ref
	for i := range 9 {
		ref := Ref{Kind: []string{"DaemonSet", "Secret", "Namespace"}[i%3], Name: fmt.Sprint(i)}
		if refs = append(refs, ref); r.IntN(8) > 0 {
			in.Stored[ref] = Stored{Birth: 1, ByHand: r.IntN(8) == 0}
		}
	}
	for i := 0; i < len(refs); i += 3 {
		in.Uses[refs[i]] = []Ref{refs[1+3*r.IntN(3)]}
	}
	for i := range 1 + r.IntN(3) {
		door := Door{Name: fmt.Sprint("door-", i)}
		if r.IntN(10) > 0 {
			door.Inventory = &Inventory{Missing: r.IntN(20) == 0, Changing: r.IntN(20) == 0}
			for _, ref := range refs {
				if n := r.IntN(6); n == 0 {
					door.Inventory.Defined = append(door.Inventory.Defined, ref)
				} else if n < 4 {
					door.Inventory.Dropped = append(door.Inventory.Dropped, Dropped{Ref: ref, Birth: 1})
				}
			}
		}
		in.Doors = append(in.Doors, door)
	}
	return in
}

// isSafe states the rules of a deletion independently of Decide.
func isSafe(in Input, ref Ref, deleted []Object) bool {
	stored, exists := in.Stored[ref]
	safe, dropped := exists && !stored.ByHand && ref.Kind != "Namespace", false
	for _, door := range in.Doors {
		inv := door.Inventory
		if inv == nil || inv.Missing || inv.Changing || slices.Contains(inv.Defined, ref) || len(inv.Defined) == 0 && len(inv.Dropped) > 0 {
			return false
		}
		dropped = dropped || slices.ContainsFunc(inv.Dropped, func(d Dropped) bool { return d.Ref == ref })
	}
	for user, used := range in.Uses {
		safe = safe && (!slices.Contains(used, ref) || slices.ContainsFunc(deleted, func(o Object) bool { return o.Ref == user }))
	}
	return safe && dropped
}

func TestDecideDeletesExactlyWhatIsSafe(t *testing.T) {
	deletions := 0
	for seed := range uint64(3000) {
		in := randomInput(rand.New(rand.NewPCG(seed, 0)))
		result := Decide(in)
		if len(result.Blockers) > 0 {
			result.Objects = nil
		}
		deletions += len(result.Objects)
		for ref := range in.Stored {
			deleted := slices.ContainsFunc(result.Objects, func(o Object) bool { return o.Ref == ref })
			if safe := isSafe(in, ref, result.Objects); deleted != safe {
				t.Fatalf("seed %d: %s is deleted: %t, safe: %t", seed, ref, deleted, safe)
			}
		}
	}
	if deletions < 1000 {
		t.Errorf("only %d deletions were checked", deletions)
	}
}
