package nodes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/cluster"
)

func TestPressureThresholds(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	plenty := hostinfo.Supplies{
		Memory: hostinfo.Supply{Total: 8 * gib, Free: 2 * gib}, Nodefs: hostinfo.Supply{Total: 100 * gib, Free: 50 * gib}, NodefsInodes: hostinfo.Supply{Total: 1000, Free: 500},
		Imagefs: hostinfo.Supply{Total: 100 * gib, Free: 50 * gib}, ImagefsInodes: hostinfo.Supply{Total: 1000, Free: 500}, PIDs: hostinfo.Supply{Total: 32768, Free: 30000},
	}
	for name, c := range map[string]struct {
		change func(*hostinfo.Supplies)
		want   string
	}{
		"plenty":                 {func(*hostinfo.Supplies) {}, ""},
		"memory at":              {func(r *hostinfo.Supplies) { r.Memory.Free = 100 * mib }, ""},
		"memory below":           {func(r *hostinfo.Supplies) { r.Memory.Free = 100*mib - 1 }, "MemoryPressure"},
		"nodefs at":              {func(r *hostinfo.Supplies) { r.Nodefs.Free = 10 * gib }, ""},
		"nodefs below":           {func(r *hostinfo.Supplies) { r.Nodefs.Free = 10*gib - 1 }, "DiskPressure"},
		"inodes at":              {func(r *hostinfo.Supplies) { r.NodefsInodes.Free = 50 }, ""},
		"inodes below":           {func(r *hostinfo.Supplies) { r.NodefsInodes.Free = 49 }, "DiskPressure"},
		"imagefs at":             {func(r *hostinfo.Supplies) { r.Imagefs.Free = 15 * gib }, ""},
		"imagefs below":          {func(r *hostinfo.Supplies) { r.Imagefs.Free = 15*gib - 1 }, "DiskPressure"},
		"imagefs' inodes below":  {func(r *hostinfo.Supplies) { r.ImagefsInodes.Free = 49 }, "DiskPressure"},
		"process ids at":         {func(r *hostinfo.Supplies) { r.PIDs.Free = 328 }, ""},
		"process ids below":      {func(r *hostinfo.Supplies) { r.PIDs.Free = 327 }, "PIDPressure"},
		"nothing left":           {func(r *hostinfo.Supplies) { r.Memory.Free, r.Nodefs.Free, r.PIDs.Free = 0, 0, 0 }, "MemoryPressure DiskPressure PIDPressure"},
		"nothing is known":       {func(r *hostinfo.Supplies) { *r = hostinfo.Supplies{} }, ""},
		"a file system as btrfs": {func(r *hostinfo.Supplies) { r.NodefsInodes = hostinfo.Supply{} }, ""},
	} {
		r := plenty
		c.change(&r)
		pressed, why := Thresholds{}.Check(r)
		var got []string
		for p, on := range pressed {
			if on {
				got = append(got, string(PressureNames[p].Condition))
			}
		}
		if strings.Join(got, " ") != c.want || (why == "") != (c.want == "") {
			t.Errorf("%s: %q (%s)", name, got, why)
		}
	}
}

// A condition is true at once. It is false 30 s after a single shortage, and five minutes after one that has recurred.
func TestPressureTransition(t *testing.T) {
	now := time.Date(2026, 11, 29, 12, 0, 0, 0, time.UTC)
	var s Shortages
	for i, step := range []struct {
		after       time.Duration
		short, want bool
	}{
		{0, false, false},
		{10 * time.Second, true, true},
		{10 * time.Second, true, true},
		{firstTransition - time.Second, false, true},
		{time.Second, false, false},
		{4 * time.Minute, true, true}, // it recurs
		{pressureTransition - time.Second, false, true},
		{time.Second, false, false},
		{time.Hour, false, false},
		{0, true, true},
		{-time.Hour, false, true}, // the clock was set back
		{firstTransition, false, false},
	} {
		now = now.Add(step.after)
		if got := s.Update([pressureKinds]bool{DiskPressure: step.short}, now); got != ([pressureKinds]bool{DiskPressure: step.want}) {
			t.Errorf("step %d: %v", i, got)
		}
	}
}

func TestHostWord(t *testing.T) {
	w := NewStatus(time.Unix(1800000000, 0))
	w.ContainerdUp, w.GoingDown = true, true
	w.Pressures[pidPressure] = pressureState{true, time.Unix(1800000007, 0)}
	encoded := w.Encode()
	if len(encoded) > 24 {
		t.Errorf("%d bytes", len(encoded))
	}
	w = w.WithStorageError(strings.Repeat("ä", 100), time.Unix(1800000009, 0))
	if encoded = w.Encode(); len(encoded) > cluster.MaxStatus {
		t.Errorf("%d bytes with a storage error", len(encoded))
	}
	if got, err := DecodeStatus(encoded); err != nil || got != w {
		t.Errorf("%+v, %v", got, err)
	}
	for i := range encoded {
		if _, err := DecodeStatus(encoded[:i]); err == nil {
			t.Errorf("%d bytes are enough", i)
		}
	}
	for name, bad := range map[string][]byte{
		"older": append([]byte{1}, encoded[1:]...), "newer": append([]byte{3}, encoded[1:]...),
	} {
		if got, err := DecodeStatus(bad); err == nil {
			t.Errorf("%s: %+v", name, got)
		}
	}
	later := append(slices.Clone(encoded), "more"...)
	later[1] |= flagStorage << 1
	if got, err := DecodeStatus(later); err != nil || got != w {
		t.Errorf("of a later release: %+v, %v", got, err)
	}
}
