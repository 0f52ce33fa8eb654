package runtimetest

import "context"

// FlushLog only returns the fault that is configured for it ("flush web-0").
func (f *Fake) FlushLog(ctx context.Context, id string) error {
	return f.injectFault(ctx, "flush "+ShortID(id))
}
