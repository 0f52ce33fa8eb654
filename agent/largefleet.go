package agent

import (
	"context"
	"net/netip"
	"os"
	"time"

	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// overloadPatience is the additional time for other hosts above which a fleet counts as overloaded. A small fleet never exceeds it.
	overloadPatience = 2 * time.Second
	// overloadChecks is the number of checks in a row that must find overload. A fleet that starts at once recovers sooner.
	overloadChecks   = 4
	overloadInterval = 30 * time.Second
	// neighborInterval is long, because the check reads the list of all hosts.
	neighborInterval = 5 * time.Minute
)

const OverloadMessage = "hosts or the network are too slow for the usual timeouts, so failures are detected later and updates take longer. " +
	"Give picketd more CPU time, or set cluster.profile to wan on a slow network"

// overloadTask reports lasting overload. Only doors do so, because a report of every host would add to the load.
func (a *Agent) overloadTask() periodicTask {
	checks := 0
	return periodicTask{interval: overloadInterval, run: func(ctx context.Context) error {
		reported := checks >= overloadChecks
		checks++
		if !a.Fleet.SelfIsDoor() || a.Fleet.Patience() <= overloadPatience {
			checks = 0
		}
		if checks == overloadChecks {
			a.Loop.Hosts.ReportProblem(ctx, condition.Overloaded, reasons.TimeoutsExtended, OverloadMessage)
		} else if reported && checks == 0 {
			a.Loop.Hosts.ReportProblem(ctx, condition.Overloaded, reasons.TimeoutsExtended, "")
		}
		return nil
	}}
}

// neighborTableTask reports that the fleet outgrows the kernel's neighbor table.
func (a *Agent) neighborTableTask() periodicTask {
	return periodicTask{interval: neighborInterval, atStart: true, run: func(ctx context.Context) error {
		own, err := a.Config.platform().InterfaceAddrs()
		if err != nil {
			a.Log.Error("cannot list this host's addresses", "error", err)
			return nil
		}
		var hosts []netip.Addr
		for _, m := range a.Fleet.Members().Members {
			if m.Alive || m.Missing() {
				hosts = append(hosts, m.Gossip.Addr())
			}
		}
		err = health.CheckNeighborTable(os.DirFS("/proc/sys"), own, hosts)
		a.Loop.Hosts.ReportProblem(ctx, condition.NeighborTableSmall, reasons.TooManyHosts, nodes.MessageOf(err))
		return nil
	}}
}
