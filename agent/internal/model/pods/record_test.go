package pods

import (
	"io/fs"
	"syscall"
	"testing"
)

func TestWhichPodsEndUnsaved(t *testing.T) {
	for _, c := range []struct {
		err        error
		lone, ends bool
	}{
		{syscall.ENOSPC, true, true},
		{syscall.EDQUOT, true, true},
		{syscall.EROFS, false, true},
		{syscall.EROFS, true, false}, // it would be back after the repair
		{syscall.EIO, false, false},
		{nil, false, false},
	} {
		err := c.err
		if err != nil {
			err = &fs.PathError{Op: "write", Path: "record", Err: err}
		}
		if got := mayStopUnsaved(err, c.lone); got != c.ends {
			t.Errorf("%v, lone %t: ends %t", c.err, c.lone, got)
		}
	}
}
