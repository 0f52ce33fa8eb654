package kubectlcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/rolloutview"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/sys/chans"
)

// This file shows the hosts of an update while a command waits for it.

const (
	// refreshInterval is how often a wait asks for the hosts while the DaemonSet does not change. An error of a pod may not change it.
	refreshInterval = 5 * time.Second
	// largeFleetPause is the least time between two requests about more hosts than a screen lists.
	largeFleetPause = 2 * time.Second
	// maxRefreshPause limits how long a slow request delays the next request, and so the cause of a failure.
	maxRefreshPause = 10 * time.Second
	// retryPause is the time between a request that has failed and the next.
	retryPause = time.Second
	// slowResponse is how long a request may take until the display says that its hosts are out of date.
	slowResponse = 5 * time.Second
	// queueInterval is how often a wait reads the DaemonSets that it waits for next.
	queueInterval = 2 * time.Second
)

// follower asks for the hosts of one update, and shows them with the causes of their errors.
type follower struct {
	display rolloutview.Display
	pods    report.Pods
	shown   *shown

	// fetchWhy omits the hosts that are up to date if isLarge. fetchChange returns zero if the change is unknown.
	fetchWhy         func(ctx context.Context, isLarge bool) (*whyinfo.Why, error)
	fetchChange      func(context.Context, *whyinfo.Why) history.Change
	fetchComparisons func(context.Context, *whyinfo.Why) (list []report.Comparison, omitted int)

	update rolloutview.Update
}

func (s *waitSession) newFollower(name types.NamespacedName, shown *shown) *follower {
	return &follower{
		display: s.display,
		pods:    cli.PodReader{Client: s.client},
		shown:   shown,
		fetchWhy: func(ctx context.Context, isLarge bool) (*whyinfo.Why, error) {
			ctx, cancel := context.WithTimeout(ctx, cli.PingTimeout)
			defer cancel()
			return cli.DecodeWhy(cli.RequestWhy(ctx, s.factory, name, isLarge))
		},
		fetchChange: s.fetchChange,
		fetchComparisons: func(ctx context.Context, why *whyinfo.Why) ([]report.Comparison, int) {
			return cli.FetchComparisons(ctx, s.factory, why)
		},
	}
}

// fetchChange returns what the history says about the current revision.
func (s *waitSession) fetchChange(ctx context.Context, why *whyinfo.Why) history.Change {
	list, err := cli.FetchHistory(ctx, s.factory)
	if err != nil {
		return history.Change{} // the display then names the revision
	}
	list.Select(why.Namespace, why.Name, time.Time{})

	// The objects of one apply arrive separately, and each may have an entry with the revision's number.
	var change history.Change
	for _, c := range slices.Backward(list.Changes) {
		switch {
		case c.Number == 0: // it has created no revision
		case change.Number == 0 && c.Number == why.Rollout.Revision && c.Hash == why.Rollout.RevisionHash:
			change = c
		case c.Number == change.Number && c.Outcome == history.Superseded:
			earlier := slices.DeleteFunc(c.Changed, func(item string) bool { return slices.Contains(change.Changed, item) })
			change.Changed = append(earlier, change.Changed...)
		case change.Number != 0:
			return change
		}
	}
	return change
}

// run refreshes the display after each signal on changed, until ctx is done. The request is expensive in a large fleet, so it pauses for
// ten times its duration. desired returns the number of hosts.
func (f *follower) run(ctx context.Context, changed <-chan struct{}, desired func() int32) {
	idle := time.NewTicker(refreshInterval)
	defer idle.Stop()
	for ctx.Err() == nil {
		began := time.Now()
		isLarge := desired() > report.ManyHosts
		why, err := f.request(ctx, isLarge)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			f.showError(err)
			chans.Sleep(ctx, retryPause)
			continue
		}

		pause := min(10*time.Since(began), maxRefreshPause)
		if isLarge {
			pause = max(pause, largeFleetPause)
		}
		f.show(ctx, why)

		chans.Sleep(ctx, pause)
		select {
		case <-changed:
		case <-idle.C:
		case <-ctx.Done():
		}
	}
}

// request fetches the state of the update. Meanwhile it shows that the response is slow.
func (f *follower) request(ctx context.Context, isLarge bool) (why *whyinfo.Why, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		why, err = f.fetchWhy(ctx, isLarge)
	}()

	select {
	case <-done:
	case <-time.After(slowResponse):
		f.showError(errors.New("picketd is slow to respond"))
		<-done
	}
	return why, err
}

// showError says why the display is out of date.
func (f *follower) showError(err error) {
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // without the URL
	}
	f.update.Err = err
	f.display.Show(f.update)
}

// show passes a state of the update to the display, and prints what is new about its trouble.
func (f *follower) show(ctx context.Context, why *whyinfo.Why) {
	if why.Rollout.State == reasons.RolledBack {
		f.showFailure(why) // the hosts are those of the restored revision
		return
	}

	if last := f.update.Why; last == nil || last.Rollout.Revision != why.Rollout.Revision {
		change := f.fetchChange(ctx, why)
		if ctx.Err() != nil {
			return // the wait has ended, and shows its last state itself
		}
		f.update.Change = change
	}
	f.update.Why = why
	f.update.Err = nil
	f.display.Show(f.update)

	out := cli.Escaping(f.display)
	f.printCauses(out, why)
	f.printAnomaly(ctx, out, why)
}

// showFailure marks the host on which the update has failed, because the last request may have preceded the failure.
func (f *follower) showFailure(restored *whyinfo.Why) {
	if f.update.Why == nil || restored.Failure == nil {
		return
	}
	why := *f.update.Why
	why.Hosts = slices.Clone(why.Hosts)
	for i := range why.Hosts {
		if h := &why.Hosts[i]; h.Host == restored.Failure.Host && h.Reason != reasons.Aside {
			h.Current = true
			h.State = reasons.Failed
		}
	}
	f.update.Why = &why
	f.display.Show(f.update)
}

// printCauses prints the errors of the pods, and the lookups that hold the update back.
func (f *follower) printCauses(out io.Writer, why *whyinfo.Why) {
	for _, image := range why.Images {
		blocks := image.Reason == reasons.RegistryRefused || image.Reason == reasons.FallbackImage
		if !blocks {
			continue
		}
		isNew := f.shown.add(image.Reference + " " + image.Reason)
		if isNew {
			fmt.Fprintln(out, image.Message)
		}
	}

	hasError := func(h whyinfo.Host) bool { return report.HasError(h, time.Now()) }
	for _, line := range f.shown.newCauses(f.pods, why, hasError) {
		fmt.Fprintln(out, line)
	}
}

// followQueue shows the DaemonSets that the command waits for next, until ctx is done.
func (s *waitSession) followQueue(ctx context.Context, queue []awaitedRollout) {
	for ; ctx.Err() == nil; chans.Sleep(ctx, queueInterval) {
		var list []*appsv1.DaemonSet
		for _, next := range queue {
			ds, err := s.getDaemonSet(ctx, next.NamespacedName)
			if err == nil { // otherwise its own wait reports the error
				list = append(list, ds)
			}
		}
		if ctx.Err() == nil {
			s.display.ShowQueue(list)
		}
	}
}
