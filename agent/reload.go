package agent

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/trust/joining"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/sys/file"
)

// Reload applies the settings that may change while the agent runs: the host's labels and taints, cluster.join, prometheus and oidc. It also
// reloads the gossip keys, whose file is watched too. It returns the keys of all other changed settings, which keep their old values until a restart.
func (a *Agent) Reload(cfg Config) (restart []string, err error) {
	taints, err := hostlabels.ParseTaints(cfg.Node.Taints)
	if err != nil {
		return nil, fmt.Errorf("node.taints: %w", err)
	}
	cfg.Cluster.Name = cmp.Or(cfg.Cluster.Name, a.Config.Cluster.Name)
	pending := ""
	restart = a.Config.keysNeedingRestart(cfg)
	if len(restart) > 0 {
		pending = fmt.Sprintf("restart needed: %s changed in %s. Run: systemctl restart picketd", strings.Join(restart, ", "), cfg.File)
	}
	if cfg.Cluster.Name != a.Config.Cluster.Name {
		cfg.Cluster.Join = a.Config.Cluster.Join // the new entries are hosts of another fleet
	}
	a.Accepted.Store(&cfg)
	a.setIssuers(cfg.OIDC)
	a.Fleet.Membership.SetJoin(cfg.Cluster.Join)
	ctx, cancel := context.WithTimeout(context.Background(), stuckAfter)
	defer cancel()
	a.reportGossipKeys(ctx, a.Fleet.Membership.ReloadKeys())
	if err := a.configCopy.Do(cfg.saveCopy); err != nil {
		a.Loop.Warn(reasons.ConfigurationNotKept, err)
	}
	return restart, a.Loop.Do(ctx, func() error {
		a.Config.Node.Labels, a.Config.Node.Taints, a.Config.Cluster.Join, a.Config.Ignored = cfg.Node.Labels, cfg.Node.Taints, cfg.Cluster.Join, cfg.Ignored
		a.Config.Prometheus = cfg.Prometheus
		a.Loop.Rollout.Prometheus = a.Config.prometheus()
		a.Loop.Node.Report.Labels, a.Loop.Node.Report.Taints = cfg.Node.Labels, taints
		if cfg.Cluster.Name == a.Config.Cluster.Name {
			a.Loop.Hosts.SetProblem(condition.FleetNameChanged, "", "")
		}
		a.Loop.Hosts.PublishNode(a.Loop.Node)
		a.Loop.Hosts.SaveReport()
		a.Loop.Hosts.SetProblem(condition.RestartNeeded, reasons.ConfigurationChanged, pending)
		return nil
	})
}

// ErrRestart is returned by Run when the host has entered a fleet. The caller must load the configuration again and start a new agent.
var ErrRestart = joining.ErrRestart

func newJoining(a *Agent) *joining.Host {
	return joining.New(joining.Config{
		Paths: a.Config.joinPaths(), Log: a.Log, Fleet: a.Fleet, Standalone: a.Trust.own != "", Target: a.Config.joinTarget, Node: a.Loop.NodeObject,
		Network: a.Config.joinNetwork, StateCreated: a.Loop.State.Created, ExpectAuthorities: a.expectAuthorities,
		PodSubnets: a.Loop.DefaultPodSubnets(),
		PodRangeOverlap: func() string {
			status := a.runtime.PodRangeStatus()
			return cmp.Or(nodes.MessageOf(status.Err), status.Overlap)
		},
		Report: func(ctx context.Context, message string) {
			a.Loop.Hosts.ReportProblem(ctx, condition.JoinTokenPending, reasons.NotJoinedYet, nodes.Shorten(message))
		},
	})
}

func (c Config) joinPaths() joining.Paths {
	return joining.Paths{
		PKI: c.API.PKI, GossipKeys: c.Cluster.GossipKeys,
		TokenFile: filepath.Join(filepath.Dir(c.API.PKI), "join-token"), Scratch: filepath.Join(c.RunDir, "join"),
	}
}

// joinTarget returns the configuration that this standalone host will have in a fleet, or why picketd could not restart with it.
func (c Config) joinTarget(seeds []string) (t joining.Target, err error) {
	next := c
	next.Cluster.Name = c.configuredFleet
	if c.Reread != nil {
		written := []string{c.hostCert(), c.Cluster.GossipKeys, filepath.Join(c.API.PKI, pki.FileSeeds)}
		next, err = c.Reread(func(path string) bool { return slices.Contains(written, path) })
		if err != nil {
			return t, fmt.Errorf("picketd would not start in a fleet with its current configuration: %w", err)
		}
	}
	switch {
	case next.joinPaths() != c.joinPaths() || next.DataDir != c.DataDir:
		return t, fmt.Errorf("directories have changed in %s: run systemctl restart picketd first", next.File)
	case next.Cluster.GossipKeys == "":
		return t, fmt.Errorf("cluster.gossipKeys is empty, but the fleet encrypts gossip: remove cluster.gossipKeys from %s and restart picketd", next.File)
	}
	next.runsOn = c.runsOn
	next.address = c.platform().network(ClusterConfig{Join: seeds, Profile: next.Cluster.Profile}).Choose()
	t = joining.Target{Node: next.Node.Name, Fleet: next.Cluster.Name, Network: next.joinNetwork(), Probe: next.probeConfig(c.Cluster.Bind)}
	return t, checkWritableDir(c.DataDir) // the fleet's state is a new file
}

// LastConfig returns the last content of a configuration file that the agent accepted. ok is false if dataDir has no copy.
func LastConfig(dataDir, file string) (text []byte, ok bool) {
	text, _ = os.ReadFile(configCopyPath(dataDir))
	return bytes.CutSuffix(text, copyTrailer(file))
}

func configCopyPath(dataDir string) string { return filepath.Join(dataDir, "picketd.yaml") }

// copyTrailer returns the last line of the copy of a configuration file. It has the file's path, so that the copy is not used for another
// file.
func copyTrailer(file string) []byte { return []byte("\n# " + file + ", as picketd took it last\n") }

func (c Config) saveCopy() error {
	if last, ok := LastConfig(c.DataDir, c.File); c.File == "" || (ok && bytes.Equal(last, c.Text)) {
		return nil
	}
	if err := file.ReplaceState(configCopyPath(c.DataDir), slices.Concat(c.Text, copyTrailer(c.File)), true); err != nil {
		return fmt.Errorf("cannot save a copy of %s, so picketd would use an outdated configuration if it had to start without that file: %w", c.File, err)
	}
	return nil
}

// Reloaded records that the configuration was read again. err is the reason if it was refused.
func (a *Agent) Reloaded(err error) {
	a.Metrics.ObserveReload(err)
	ctx, cancel := context.WithTimeout(context.Background(), stuckAfter)
	defer cancel()
	if err == nil {
		_ = a.Loop.Do(ctx, func() error { a.reportIgnoredKeys(); return nil }) // fails only when the agent stops
		return
	}
	a.Loop.Warn(reasons.InvalidConfiguration, err)
	a.Loop.Hosts.ReportProblem(ctx, condition.ConfigurationInvalid, reasons.InvalidConfiguration, nodes.MessageOf(err))
}

// reportIgnoredKeys reports, as a condition of the Node, which keys of the current configuration this release does not know.
func (a *Agent) reportIgnoredKeys() {
	ignored := ""
	if a.Config.Ignored != "" {
		ignored = nodes.Shorten("picketd ignores configuration keys that this release does not support: " + a.Config.Ignored)
	}
	a.Loop.Hosts.SetProblem(condition.ConfigurationInvalid, reasons.UnknownKeys, ignored)
}

// reloadable lists the keys that may change while the agent runs. cmd/picketd handles log itself.
var reloadable = []string{"node.labels", "node.taints", "cluster.join", "prometheus.", "oidc.", "log."}

// keysNeedingRestart returns the keys that differ in other and are not reloadable. If cluster.name changes, cluster.join is not reloadable.
func (c Config) keysNeedingRestart(other Config) []string {
	var keys []string
	forEachDifference("", reflect.ValueOf(c), reflect.ValueOf(other), func(key string) {
		covers := func(r string) bool { return key == r || (strings.HasSuffix(r, ".") && strings.HasPrefix(key, r)) }
		if (key == "cluster.join" && c.Cluster.Name != other.Cluster.Name) || !slices.ContainsFunc(reloadable, covers) {
			keys = append(keys, key)
		}
	})
	return keys
}

// forEachDifference calls found with the yaml key of every leaf in which two configurations differ.
func forEachDifference(prefix string, a, b reflect.Value, found func(key string)) {
	for i := range a.NumField() {
		key := a.Type().Field(i).Tag.Get("yaml")
		switch {
		case key == "-" || key == "":
		case a.Field(i).Kind() == reflect.Struct:
			forEachDifference(prefix+key+".", a.Field(i), b.Field(i), found)
		case !reflect.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()):
			found(prefix + key)
		}
	}
}
