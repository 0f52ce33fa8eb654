package joincmd

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// picketd answers the request to leave before it exits. systemd ignores a start of a unit that is still active, so picket leave waits.

const (
	// exitTimeout is the unit's TimeoutStopSec.
	exitTimeout = time.Minute
	exitPoll    = 20 * time.Millisecond
	// reapTimeout limits the wait for a zombie, because not every parent reaps its children.
	reapTimeout = 2 * time.Second
)

// awaitExit waits until picketd has exited. If pid is not 0, it waits until the process is gone: systemd reaps it only after updating the
// unit. Otherwise it waits until the API stops responding; by then picketd has notified systemd that it is stopping, so a start is queued.
func awaitExit(ctx context.Context, client *rest.RESTClient, pid int) error {
	var exited time.Time
	err := wait.PollUntilContextTimeout(ctx, exitPoll, exitTimeout, true, func(ctx context.Context) (bool, error) {
		if pid == 0 {
			return client.Get().AbsPath("/version").MaxRetries(0).Do(ctx).Error() != nil && ctx.Err() == nil, nil
		}
		if exited.IsZero() && cli.IsZombie(pid) {
			exited = time.Now()
		}
		return cli.IsGone(pid) || (!exited.IsZero() && time.Since(exited) > reapTimeout), nil
	})
	if err != nil {
		return fmt.Errorf("the host has left the fleet, but picketd has not exited (%w): run systemctl status picketd on the host", err)
	}
	return nil
}
