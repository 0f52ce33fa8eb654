package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/scripts/lab"
)

// The bars among light peers, which are those of 5,000 hosts.
const (
	barNotice     = 5  // seconds
	barJoinMB     = 15 // received
	barCommandCPU = 1  // seconds
	barCommandMB  = 30
	barProtected  = 2 // times the CPU of an update in two waves
)

const lightDaemonSets = 5

// lightNetwork has the addresses of the light peers. It exists only in the namespaces of the lab.
var lightNetwork = netip.MustParsePrefix("10.215.0.0/16")

// lightFleet is a real door and a real plain host among light peers.
type lightFleet struct {
	*fleet
	lab         *lab.Lab
	door, plain *process
	peers       int
}

// measureLight measures what a fleet of n light peers costs a real host.
func measureLight(ctx context.Context, o options, n int, r *report) (err error) {
	r.hosts = n
	var seeds []string
	for addr := lightNetwork.Addr().Next(); len(seeds) < doorCount; addr = addr.Next() {
		seeds = append(seeds, addr.String()+":9745")
	}
	l, err := lab.New("", 2, lab.Options{
		Binaries: o.binaries, NoDoor: func(i int) bool { return i > 0 },
		Config: func(_ int, config map[string]any) { config["cluster.join"] = seeds },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	ctx, stop := context.WithCancel(ctx)
	defer stop() // kills the peers
	f := &lightFleet{fleet: &fleet{options: o, report: r}, lab: l, peers: n}
	f.door, f.plain = &process{host: l.Hosts[0], logFile: l.Hosts[0].LogFile()}, &process{host: l.Hosts[1], logFile: l.Hosts[1].LogFile()}
	f.processes = []*process{f.door}
	for _, step := range []func(context.Context) error{
		l.Boot, f.startPeers, f.startDoor, f.measureIdle, f.measureUpdate, f.measureWaves, f.measureCommands, f.measureJoin, f.measureRestart,
	} {
		if err = step(ctx); err != nil {
			break
		}
	}
	if o.logs != "" {
		err = errors.Join(err, f.keep(f.door, "hollow.log", []byte(f.peerLog())), f.keep(f.door, "picketd.log", []byte(f.door.host.Log())))
	}
	return err
}

func (f *lightFleet) peerLogFile() string { return filepath.Join(f.lab.Dir, "hollow.log") }

func (f *lightFleet) peerLog() string {
	text, _ := os.ReadFile(f.peerLogFile())
	return string(text)
}

func (f *lightFleet) startPeers(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	log, err := os.Create(f.peerLogFile())
	if err != nil {
		return err
	}
	if err := f.lab.RouteToBridge(lightNetwork); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(self), "hollow"), "-lab", f.lab.Dir, "-peers", fmt.Sprint(f.peers),
		"-first", lightNetwork.Addr().Next().String(), "-model", f.door.host.Name, "-model-address", f.door.host.Address.String())
	cmd.Stderr = log
	go func() {
		defer log.Close()
		if err := f.lab.RunIsolated(cmd); err != nil {
			_, _ = fmt.Fprintln(log, "cannot start the light peers, which make scale builds:", err)
		}
	}()
	_, err = f.awaitPeerLog(ctx, time.Now(), "listening")
	return err
}

// require is await with an error after the timeout.
func (f *lightFleet) require(ctx context.Context, began time.Time, missing func(context.Context) string) (float64, error) {
	last := ""
	took := f.await(ctx, began, func(ctx context.Context) string { last = missing(ctx); return last })
	if took == never {
		return took, fmt.Errorf("among %d light peers: %s", f.peers, last)
	}
	return took, nil
}

func (f *lightFleet) awaitPeerLog(ctx context.Context, began time.Time, text string) (float64, error) {
	return f.require(ctx, began, func(context.Context) string {
		if log := f.peerLog(); !strings.Contains(log, text) {
			return fmt.Sprintf("the peers have not logged %q; their log ends with %q", text, log[max(0, len(log)-200):])
		}
		return ""
	})
}

// start starts an agent, and waits until it has caught up.
func (f *lightFleet) start(ctx context.Context, p *process) error {
	if err := p.host.Start(ctx); err != nil {
		return err
	}
	p.pid = p.host.PID()
	return f.settle(ctx, p)
}

// settle waits until a host shows all DaemonSets as complete on all hosts, and its agent is nearly idle.
func (f *lightFleet) settle(ctx context.Context, p *process) error {
	client := newDoor(p.host)
	return f.awaitIdle(ctx, p, func(ctx context.Context) string { return client.whyNotComplete(ctx, f.peers) })
}

// awaitIdle waits until an agent is nearly idle, and nothing is missing.
func (f *lightFleet) awaitIdle(ctx context.Context, p *process, missing func(context.Context) string) error {
	const window, idle = 4 * time.Second, 0.03 // of a core
	_, err := f.require(ctx, time.Now(), func(ctx context.Context) string {
		before := p.cpu()
		chans.Sleep(ctx, window)
		if (p.cpu() - before).Seconds() > idle*window.Seconds() {
			return p.host.Name + " is busy"
		}
		return missing(ctx)
	})
	return err
}

func (f *lightFleet) apply(ctx context.Context, number, version int) error {
	name := fmt.Sprint("scale", number)
	manifest := strings.ReplaceAll(fmt.Sprintf(daemonSet, true, version), "scale", name)
	return newDoor(f.door.host).apply(ctx, strings.Replace(daemonSetPath, "scale", name, 1), manifest)
}

func (f *lightFleet) startDoor(ctx context.Context) error {
	err := f.start(ctx, f.door)
	for number := 0; number < lightDaemonSets && err == nil; number++ {
		err = f.apply(ctx, number, 1)
	}
	if err != nil {
		return err
	}
	return f.settle(ctx, f.door)
}

func (f *lightFleet) measureIdle(ctx context.Context) error {
	period, before := min(f.idle, time.Minute), f.door.cpu()
	chans.Sleep(ctx, period)
	f.add("light: idle CPU of a door", 100*(f.door.cpu()-before).Seconds()/period.Seconds(), "% of a core", noBar)
	f.add("light: private memory of a door", f.door.privateMB(), "MB", noBar)
	return nil
}

func (f *lightFleet) measureUpdate(ctx context.Context) error {
	before := readUsage(f.processes)
	if err := f.apply(ctx, 0, 2); err != nil {
		return err
	}
	if err := f.settle(ctx, f.door); err != nil {
		return err
	}
	used := readUsage(f.processes).since(before)
	f.add("light: update, CPU", used.cpu[0], "s", noBar)
	f.add("light: update, sent", used.bytes[0]/1e6, "MB", noBar)
	return nil
}

// measureWaves compares a protected update with an update in two waves. Light peers repeat the door's status, so none of them can be a
// canary: a promotion ends the first wave of both updates.
func (f *lightFleet) measureWaves(ctx context.Context) error {
	twoWaves, err := f.measurePromoted(ctx, 1, "picket.io/waves=canary=true")
	if err != nil {
		return err
	}
	protected, err := f.measurePromoted(ctx, 2, "picket.io/protect=true")
	if err != nil {
		return err
	}
	f.add("light: update in two waves, CPU", twoWaves, "s", noBar)
	f.add("light: protected update, CPU", protected, "s", barProtected*twoWaves)
	return nil
}

// measurePromoted returns the door's CPU seconds for the update of a DaemonSet with an annotation.
func (f *lightFleet) measurePromoted(ctx context.Context, number int, annotation string) (float64, error) {
	name, client := fmt.Sprint("scale", number), newDoor(f.door.host)
	if out, err := f.door.host.Picket(ctx, "annotate", "ds/"+name, annotation).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("picket annotate: %w: %s", err, out)
	}
	if err := f.settle(ctx, f.door); err != nil {
		return 0, err
	}
	before := f.door.cpu()
	if err := f.apply(ctx, number, 2); err != nil {
		return 0, err
	}
	err := f.awaitIdle(ctx, f.door, func(ctx context.Context) string {
		if _, err := client.do(ctx, http.MethodPost, route.DaemonSetPromote.Path("default", name), ""); err != nil {
			return err.Error() // the first wave has not begun
		}
		return ""
	})
	if err == nil {
		err = f.settle(ctx, f.door)
	}
	return (f.door.cpu() - before).Seconds(), err
}

// measureCommands samples the door's memory while each command runs.
func (f *lightFleet) measureCommands(ctx context.Context) error {
	for _, command := range []string{"status", "why ds/scale0", "describe ds/scale0"} {
		cpu, memory, handshakes := f.door.cpu(), f.door.privateMB(), strings.Count(f.peerLog(), "handshake")
		running, done := context.WithCancel(ctx)
		var out []byte
		var err error
		go func() {
			defer done()
			out, err = f.door.host.Picket(ctx, strings.Fields(command)...).CombinedOutput()
		}()
		peak := memory
		for chans.Sleep(running, 10*time.Millisecond) {
			peak = max(peak, f.door.privateMB())
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("picket %s: %w: %.2000s", command, err, out)
		}
		f.report.addCPU("light: picket "+command+", CPU of the door", (f.door.cpu() - cpu).Seconds(), barCommandCPU)
		f.add("light: picket "+command+", additional memory", peak-memory, "MB", barCommandMB)
		f.add("light: picket "+command+", handshakes", float64(strings.Count(f.peerLog(), "handshake")-handshakes), "", noBar)
		if err := f.settle(ctx, f.door); err != nil {
			return err
		}
	}
	return nil
}

func (f *lightFleet) measureJoin(ctx context.Context) error {
	if err := f.start(ctx, f.plain); err != nil {
		return err
	}
	f.add("light: join, CPU", f.plain.cpu().Seconds(), "s", noBar)
	f.add("light: join, received", f.plain.received()/1e6, "MB", barJoinMB)
	return nil
}

// measureRestart also deletes a peer right after the restart, when gossip is full.
func (f *lightFleet) measureRestart(ctx context.Context) error {
	const peer = "node-00042"
	if err := errors.Join(f.door.host.Stop(), f.start(ctx, f.door)); err != nil {
		return err
	}
	f.add("light: restart, CPU", f.door.cpu().Seconds(), "s", noBar)
	began := time.Now()
	go func() { _ = f.door.host.Picket(ctx, "delete", "node", peer).Run() }() // it waits for confirmations, which light peers do not send
	took, err := f.awaitPeerLog(ctx, began, "notice: "+peer)
	f.add("light: a roster change leaves a restarted door", took, "s", barNotice)
	return err
}
