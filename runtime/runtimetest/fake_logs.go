package runtimetest

import "context"

// FlushLog has nothing to write. SetFail and SetHang answer for it ("flush web-0").
func (f *Fake) FlushLog(ctx context.Context, id string) error {
	return f.injectFault(ctx, "flush "+ShortID(id))
}
