//go:build realhost

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// envBareMember makes the test binary a bare member: it has the socket of its containerd, and envBareJoin the member that it joins.
const (
	envBareMember = "PICKET_TEST_BARE_MEMBER"
	envBareJoin   = "PICKET_TEST_BARE_JOIN"
)

// BenchmarkIdleFleet prints what the agents of three hosts with a daemon use while nothing happens for a minute. Three bare members do
// meanwhile what no agent can do without: they detect failed hosts as fast, and hear their containerd's events.
func BenchmarkIdleFleet(b *testing.B) {
	const hosts = 3
	f := newRealFleet(b, hosts, 0, lab.Options{})
	f.Run(f.Hosts[0], fleetWeb, "apply", "--wait", "-f", "-")
	var agents, members []int
	first := ""
	for _, h := range f.Hosts {
		pid, address := startBareMember(b, filepath.Join(h.Dir, "c", "c.sock"), first)
		if first == "" {
			first = address
		}
		agents, members = append(agents, h.PID()), append(members, pid)
	}
	time.Sleep(time.Minute) // what the starts left behind is done
	used := func(pids []int) (sum time.Duration) {
		for _, pid := range pids {
			sum += runtimetest.CPUTime(b, pid)
		}
		return sum
	}
	before, bareBefore := used(agents), used(members)
	time.Sleep(time.Minute) // the idle minute itself
	ours, bare := used(agents)-before, used(members)-bareBefore
	for b.Loop() { // a minute is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(100*ours.Minutes()/hosts, "cpu-%")
	b.ReportMetric(100*bare.Minutes()/hosts, "bare-cpu-%")
	b.ReportMetric(float64(ours)/float64(bare), "cpu-ratio")
	for _, pid := range agents {
		b.Logf("an agent has %.1f MB resident", runtimetest.StatusKB(b, pid, "VmRSS")/1024)
	}
}

// BenchmarkOwnMemory prints the private memory of the agent and its loggers on three doors, from 20 seconds after ten daemons were applied
// and updated four times. With PICKET_SOAK=1, it measures again an hour later.
func BenchmarkOwnMemory(b *testing.B) {
	const daemons = 10
	f := newRealFleet(b, 3, 0, lab.Options{})
	for n := range 5 * daemons {
		daemon := strings.NewReplacer("web", fmt.Sprint("web-", n%daemons), "sleep 0.1", fmt.Sprintf("sleep %d & wait", 10000+n))
		f.Run(f.Hosts[0], daemon.Replace(fleetWeb), "apply", "--wait", "-f", "-")
	}
	time.Sleep(20 * time.Second)
	most := sampleOwnMemory(b, f.Hosts)
	if os.Getenv("PICKET_SOAK") != "" {
		time.Sleep(time.Hour)
		b.Log("an hour later:")
		sampleOwnMemory(b, f.Hosts)
	}
	for b.Loop() { // it is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(most, "most-MB")
}

// sampleOwnMemory logs the private memory of each host's agent and loggers, and returns the highest sum in MB. It samples for two minutes,
// because the value rises between garbage collections.
func sampleOwnMemory(b *testing.B, hosts []*lab.Host) (most float64) {
	b.Helper()
	const samples = 60
	agents := map[*lab.Host][]float64{}
	for range samples {
		for _, h := range hosts {
			agents[h] = append(agents[h], runtimetest.PrivateKB(b, h.PID())/1024)
		}
		time.Sleep(2 * time.Second)
	}
	for _, h := range hosts {
		pids, loggers := runtimetest.ProcessesOf(b, "picket-logger", h.Dir+"/"), 0.0
		for _, pid := range pids {
			loggers += runtimetest.PrivateKB(b, pid) / 1024
		}
		mb := slices.Sorted(slices.Values(agents[h]))
		b.Logf("%s: the agent has %.1f MB in the median and at most %.1f MB, and %.1f MB resident; %d loggers have %.1f MB",
			h.Name, mb[samples/2], mb[samples-1], runtimetest.StatusKB(b, h.PID(), "VmRSS")/1024, len(pids), loggers)
		most = max(most, mb[samples-1]+loggers)
	}
	return most
}

// startBareMember starts a bare member, which ends with the test, and returns its address.
func startBareMember(b *testing.B, containerd, join string) (pid int, address string) {
	b.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), envBareMember+"="+containerd, envBareJoin+"="+join), os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		stdin.Close()
		cmd.Wait()
	})
	if _, err := fmt.Fscan(bufio.NewReader(stdout), &address); err != nil {
		b.Fatal(err)
	}
	return cmd.Process.Pid, address
}

// runBareMember prints its address, and returns when its input ends.
func runBareMember() error {
	c, err := client.New(os.Getenv(envBareMember))
	if err != nil {
		return err
	}
	defer c.Close()
	events, _ := c.EventService().Subscribe(context.Background(), `topic=="/tasks/exit"`)
	go func() {
		for range events {
		}
	}()
	config := memberlist.DefaultLANConfig()
	config.Name, config.BindAddr, config.BindPort = fmt.Sprint("bare-", os.Getpid()), "127.0.0.1", 0
	config.ProbeInterval, config.ProbeTimeout, config.SuspicionMult = 570*time.Millisecond, 200*time.Millisecond, 1 // as profile lan
	config.GossipInterval, config.GossipNodes, config.EnableCompression = 500*time.Millisecond, 7, false
	config.PushPullInterval, config.SecretKey, config.LogOutput = 2*time.Minute, make([]byte, 32), io.Discard
	list, err := memberlist.Create(config)
	if err != nil {
		return err
	}
	if join := os.Getenv(envBareJoin); join != "" {
		if _, err := list.Join([]string{join}); err != nil {
			return err
		}
	}
	fmt.Println(list.LocalNode().Address())
	_, _ = io.Copy(io.Discard, os.Stdin)
	return list.Shutdown()
}
