package agent

import (
	"context"
	"time"
)

// job is work that the agent repeats beside its loop, because it waits for a disk, for containerd or for name servers.
type job struct {
	every time.Duration
	first bool               // it also runs when the agent starts
	wake  [2]<-chan struct{} // a signal on one of these runs it at once; nil for none
	run   func(ctx context.Context) error
}

// jobs lists all of them. An error of one ends the agent.
func (a *Agent) jobs() []job {
	return []job{
		a.addressJob(), a.listenAddressJob(), a.gossipKeysJob(), a.certificateJob(), a.renewalJob(), a.importJob(), a.pressureJob(), a.imageGCJob(),
		a.storageJob(), a.logsJob(), a.expiryJob(), a.fleetNameJob(), a.healthJob(),
	}
}

// expiryJob frees the memory of old changes.
func (a *Agent) expiryJob() job {
	return job{every: time.Minute, run: func(context.Context) error {
		a.loop.cache.Expire()
		return nil
	}}
}

// repeat runs the job until ctx ends.
func (j job) repeat(ctx context.Context) error {
	if j.first {
		if err := j.run(ctx); err != nil {
			return err
		}
	}
	ticker := time.NewTicker(j.every)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-j.wake[0]:
			ticker.Reset(j.every)
		case <-j.wake[1]:
			ticker.Reset(j.every)
		}
		if err := j.run(ctx); err != nil {
			return err
		}
	}
}
