package network

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
)

// fullCheckPeriods is the interval, in units of SyncInterval, of the checks for changes that rulesVersion does not detect.
const fullCheckPeriods = 30

// Run reconciles the built-in network with the host until ctx is done. It restores the pods' firewall rules after another program has
// flushed them, as firewalld, nftables.service and netfilter-persistent do on reload, repairs the bridge, tracks the uplink's MTU, and checks
// that the host forwards pod traffic. While nothing changes, a pass costs a few system calls, and with host ports a
// listing of the listening sockets.
func (n *Network) Run(ctx context.Context) {
	tick := time.NewTicker(n.cfg.SyncInterval)
	defer tick.Stop()
	w := watcher{Network: n}
	var follower sync.WaitGroup
	defer follower.Wait()
	follower.Go(func() { n.followChanges(ctx) })

	// A new release may order the rules in another way. The check that follows an upgrade must see the effect on the running pods.
	if n.cfg.bridgeIndex() != 0 && n.awaitRanges(ctx) {
		w.reconcile(ctx)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.reconcile(ctx)
		}
	}
}

// awaitRanges returns false if ctx is done before the ranges are loaded.
func (n *Network) awaitRanges(ctx context.Context) bool {
	const pollInterval = 100 * time.Millisecond
	for n.cfg.ranges().Loading {
		if !chans.Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}

// RefusalChanges returns a channel that receives a value when a probe has changed the result of Refused.
func (n *Network) RefusalChanges() <-chan struct{} { return n.refusalChanged }

// Refused returns why the host does not forward pod traffic, as of Run's last probe, or "" if it does or the state is unknown.
func (n *Network) Refused() string {
	text, _ := n.refusal.Load().(string)
	proxied, _ := n.proxied.Load().([]string)
	unrepaired, _ := n.unrepaired.Load().(string)
	return cmp.Or(unrepaired, text, n.cfg.checkBridgeNetfilter(proxied))
}

// watcher is the state of Run.
type watcher struct {
	*Network
	rules                rulesVersion // at the last check
	routing              string       // at the last check
	lastCheck, lastFlush time.Time
	needsReprobe         bool   // the last probe failed, found a refusal or skipped an address family
	failure              string // of the last probe
	rangeRulesErr        error  // of the last check
	repairErr            error  // of the last repair
	emptyPasses          int    // in a row, in which the bridge had no pod
}

func (w *watcher) reconcile(ctx context.Context) {
	w.exemptListeners(ctx, false)
	w.reconcileIdle()
	if w.cfg.CNIConf != "" {
		w.refusal.Store(w.yieldRange())
		return
	}
	if w.cfg.ranges().Loading {
		return
	}
	defer w.reconcileRange()
	slow := time.Since(w.lastCheck) >= fullCheckPeriods*w.cfg.SyncInterval
	if w.linksChanged.Swap(false) || slow || w.repairErr != nil {
		w.repair()
	}
	if err := w.mtu.sync(nil); err != nil {
		w.log.Error("cannot find the MTU of the host's uplink", "error", err)
	}
	rules, routing := readRulesVersion(), w.readRouting()
	changed := rules != w.rules || routing != w.routing
	recentlyFlushed := time.Since(w.lastFlush) < 3*w.cfg.SyncInterval // a firewall that restarts flushes the rules twice
	if !changed && !slow && !recentlyFlushed {
		return
	}
	if w.repairErr == nil {
		w.noteRepair(w.syncForwarding()) // the host's range may have changed
	}
	missing, err := w.restoreRules(ctx)
	if err != nil && ctx.Err() == nil {
		w.log.Error("cannot restore the firewall rules for pods; pods may have no network access", "error", err)
	}
	w.rangeRulesErr = nil
	if w.mayHaveRules() {
		w.rangeRulesErr = w.rangeRules.sync(ctx, w.cfg.ranges())
	}
	if err == nil && w.cfg.bridgeIndex() != 0 {
		if err = w.yieldToHostRules(ctx); err != nil && ctx.Err() == nil {
			w.log.Error("cannot move picket's firewall rules behind those of the host; a host port may stay open", "error", err)
		}
	}
	if missing || err != nil || w.rangeRulesErr != nil { // the next pass retries
		w.lastFlush = time.Now()
	}
	if changed || (slow && (w.needsReprobe || rules.legacy != "")) { // a probe shows in the logs of udev and NetworkManager
		rules.generation += w.probeForwarding(ctx)
	}
	w.rules, w.routing, w.lastCheck = rules, routing, time.Now()
}

// repair undoes what other programs have done to the bridge, its ports and the forwarding settings.
func (w *watcher) repair() { w.noteRepair(errors.Join(w.repairLinks(), w.syncForwarding())) }

// noteRepair updates the result of Refused.
func (w *watcher) noteRepair(err error) {
	text := ""
	w.repairErr = err
	if err != nil {
		text = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	w.unrepaired.Store(text)
}

// reconcileRange removes unused subnets from the bridge, and updates the result of RangeStatus.
func (w *watcher) reconcileRange() {
	outdated, err := w.gateways.prune()
	if err != nil {
		w.log.Error("cannot remove an unused subnet from the pod bridge", "error", err)
	}
	var status RangeStatus
	if host := w.cfg.ranges().Host; len(host) > 0 {
		status = RangeStatus{Outdated: outdated, Err: w.rangeRulesErr}
		if isIptablesUnusable(status.Err) {
			status.Err = fmt.Errorf("traffic between the pods of different hosts needs iptables: install the package iptables (%w)", status.Err)
		}
		status.Err = cmp.Or(w.cfg.checkCollision(host), status.Err)
	}
	w.rangeStatus.Store(status)
}

// probeForwarding updates the result of Refused, and returns by how much it has raised the generation of the rules.
func (w *watcher) probeForwarding(ctx context.Context) uint32 {
	p := &probe{cfg: w.cfg, gateways: w.gateways}
	err := p.run(ctx)
	refused, failure := "", ""
	if errors.As(err, &refusal{}) {
		refused = err.Error()
	} else if err != nil && ctx.Err() == nil {
		failure = err.Error()
		if failure != w.failure {
			w.log.Warn("cannot test the firewall; the condition PodNetworkRefused may miss a blocking rule", "error", err)
		}
	}
	if before, _ := w.refusal.Swap(refused).(string); before != refused {
		chans.Signal(w.refusalChanged)
	}
	w.needsReprobe, w.failure = err != nil || p.skipped, failure
	return p.commits
}

// readRouting returns a value that changes with the bridge, the ranges, the routes that are probed and the sysctls for forwarding.
func (w *watcher) readRouting() string {
	bridge, err := netlink.LinkByName(w.cfg.Bridge)
	if err != nil {
		return ""
	}
	ranges := w.cfg.ranges()
	state := fmt.Sprint(bridge.Attrs().Index, hasCarrier(bridge), ranges.Host, ranges.Fleet)
	for _, subnet := range bridgeSubnets(w.cfg.Bridge) {
		u, _ := defaultUplink(subnet)
		peer, _ := w.cfg.peerUplink(subnet)
		state += fmt.Sprintln(subnet, u, peer, w.cfg.checkSysctls(subnet))
	}
	return state
}

// rulesVersion changes with the host's firewall rules.
type rulesVersion struct {
	generation uint32 // of nftables, which iptables-nft uses too
	legacy     string // the layout of the tables of iptables-legacy; it misses a change that keeps their sizes
}

func readRulesVersion() rulesVersion {
	return rulesVersion{rulesGeneration(), legacyLayout("ip", unix.AF_INET, unix.SOL_IP) + legacyLayout("ip6", unix.AF_INET6, unix.SOL_IPV6)}
}

// rulesGeneration returns a number that each change of the host's nftables rules raises by one, or 0 on a kernel without nftables.
func rulesGeneration() uint32 {
	answer, err := netfilterRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0, unix.AF_UNSPEC).Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil || len(answer) == 0 || len(answer[0]) < nl.SizeofNfgenmsg {
		return 0
	}
	var id [4]byte
	copy(id[:], attributes(answer[0][nl.SizeofNfgenmsg:]).get(unix.NFTA_GEN_ID))
	return binary.BigEndian.Uint32(id[:])
}

// legacyLayout returns the sizes and offsets of the tables that iptables-legacy has loaded for an address family. It does not read rules.
func legacyLayout(prefix string, family, level int) (layout string) {
	names, _ := os.ReadFile("/proc/net/" + prefix + "_tables_names") // missing without iptables-legacy
	if len(names) == 0 {
		return ""
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return string(names)
	}
	defer func() { _ = unix.Close(fd) }()
	for name := range strings.FieldsSeq(string(names)) {
		const getInfo = 64 // IPT_SO_GET_INFO
		var info [84]byte  // struct ipt_getinfo, which begins with the name
		copy(info[:], name)
		size := uint32(len(info))
		_, _, _ = unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), getInfo, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
		layout += string(info[:])
	}
	return layout
}
