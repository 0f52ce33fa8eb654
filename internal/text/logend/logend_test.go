package logend

import (
	"slices"
	"strings"
	"testing"
)

func TestALongLineHidesNoOtherLine(t *testing.T) {
	log := "before\n" + strings.Repeat("x", 3<<20) + "\nthe cause\n"
	for _, size := range []int{1000, maxLineBytes + len("before\n"), len(log)} {
		var end Buffer
		for piece := range slices.Chunk([]byte(log), size) {
			_, _ = end.Write(piece) // it never fails
		}
		if got := end.Last(4 << 10); got != "before\n"+strings.Repeat("x", maxLineBytes)+"...\nthe cause\n" {
			t.Errorf("with writes of %d bytes, the end is %q", size, got)
		}
	}
}
