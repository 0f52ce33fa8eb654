package agent

import (
	"context"

	"github.com/picketd/picket/agent/internal/wiring"
)

var (
	// ErrLeft is returned by Run after Leave.
	ErrLeft = wiring.ErrLeft
	// ErrRestart is returned by Run when the host has entered a fleet. The caller must load the configuration again and start a new agent.
	ErrRestart = wiring.ErrRestart
	// ErrInUse is returned by Uninstall while an agent runs with the same DataDir.
	ErrInUse = wiring.ErrInUse
)

// Agent is one host's agent, from New to the end of Run.
type Agent struct {
	wired *wiring.Agent // no alias, because that would export its parts
}

// New creates the agent and everything it needs before it runs: directories, the state file, certificates, listeners. It starts and
// stops no pod. After an error it closes everything that it opened.
func New(cfg Config) (*Agent, error) {
	wired, err := wiring.New(cfg)
	if err != nil {
		return nil, err
	}
	return &Agent{wired}, nil
}

// Run runs the agent until ctx is done; containers keep running. It calls ready once the API is served. It returns ErrLeft if Leave has
// removed the host from the fleet, and ErrRestart if the host has entered a fleet or was reset.
func (a *Agent) Run(ctx context.Context, ready func()) error { return a.wired.Run(ctx, ready) }

// Alive returns an error if the agent's loop is stuck, and a restart can help. That is not so while a disk hangs.
func (a *Agent) Alive() error { return a.wired.Alive() }

// FleetSize returns the number of hosts in the member list, including those that have left.
func (a *Agent) FleetSize() int { return a.wired.FleetSize() }

// Summary returns the line that systemctl status shows.
func (a *Agent) Summary() string { return a.wired.Summary() }

// Reload applies the settings that may change while the agent runs: the host's labels and taints, cluster.join, prometheus and oidc. It also
// reloads the gossip keys, whose file is watched too. It returns the keys of all other changed settings, which keep their old values until
// a restart.
func (a *Agent) Reload(cfg Config) (restart []string, err error) { return a.wired.Reload(cfg) }

// Reloaded records that the configuration was read again. err is the reason if it was refused.
func (a *Agent) Reloaded(err error) { a.wired.Reloaded(err) }

// ShutDown stops the pods because the host shuts down. It returns when they have exited or their time is over. Afterwards the agent starts
// no pods, and the caller must stop it. An ephemeral host also leaves the fleet, until it starts again.
func (a *Agent) ShutDown(ctx context.Context) { a.wired.ShutDown(ctx) }

// Leave removes this host from the fleet: its pods stop, it announces that it leaves, and Run returns. If ctx is done first, Leave returns
// but the host still leaves. It also leaves if pods are not removed in time; the error then lists them.
func (a *Agent) Leave(ctx context.Context) error { return a.wired.Leave(ctx) }

// Left returns a channel that is closed when this host has left the fleet. Run then returns.
func (a *Agent) Left() <-chan struct{} { return a.wired.Left() }

// Uninstall stops the pods of this host and removes everything that picket has created: containers, images, the pod network, logs, runDir,
// and dataDir with all Secrets and the generated state key. It keeps the configuration, certificates, manifests, and unknown files in those
// directories. Pods get their stop signal and at most priority.ShutdownGrace to exit, critical pods last; preStop hooks do not run.
//
// If it fails, it can be called again.
func Uninstall(ctx context.Context, cfg Config) error { return wiring.Uninstall(ctx, cfg) }
