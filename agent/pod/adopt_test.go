package pod

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

func TestRestartedAgentAdoptsWithoutTouching(t *testing.T) {
	inBubble(t, testPod("web", "log"), func(b *bench) {
		b.start(nil)
		synctest.Wait()
		for i := range 2 {
			b.crash(i, 0)
		}
		time.Sleep(minStableAfter) // the condition Unstable ends with time
		synctest.Wait()
		before := b.worker.Status()
		time.Sleep(time.Minute)
		b.restart(nil)
		if now := b.worker.Status(); !reflect.DeepEqual(jsonOf(t, before), jsonOf(t, now)) {
			t.Errorf("status right after the restart:\n%s\nbefore:\n%s", jsonOf(t, now), jsonOf(t, before))
		}
		synctest.Wait()
		expectCalls(t, b.fake, "setup")
		if now := b.worker.Status(); jsonOf(t, before) != jsonOf(t, now) {
			t.Errorf("status later:\n%s\nbefore:\n%s", jsonOf(t, now), jsonOf(t, before))
		}
	})
}

// A container that the first release has started keeps its short id, and the next attempt has a long one.
func TestContainersKeepTheirIDs(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		short := podspec.ShortContainerID(b.pod, "web", 0)
		b.fake.Add(runtime.ContainerStatus{ID: short, Name: "web", PodUID: testUID, State: runtime.ContainerRunning, StartedAt: time.Now()})
		b.start(nil)
		synctest.Wait()
		b.restart(nil)
		synctest.Wait()
		expectCalls(t, b.fake, "setup")
		expect(t, "id", b.container("web").ContainerID, statusID(short))
		b.fake.Exit(short, 3)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		long := podspec.LongContainerID(b.pod, "web", 1)
		expect(t, "next id", b.container("web").ContainerID, statusID(long))
		if !regexp.MustCompile("^[0-9a-f]{64}$").MatchString(long) {
			t.Errorf("id %s", long)
		}
		if links, err := filepath.Glob(filepath.Join(b.cfg.ContainerLogs, "*-"+long+".log")); err != nil || len(links) != 1 {
			t.Errorf("links to the log: %v, %v", links, err)
		}
		b.fake.Take()
		b.restart(nil)
		synctest.Wait()
		expectCalls(t, b.fake, "setup")
		now := b.container("web")
		expect(t, "id after a restart", now.ContainerID, statusID(long))
		for id, want := range map[string]int{now.ContainerID: 1, now.LastTerminationState.Terminated.ContainerID: 0} {
			if n, ok := Attempt(b.pod, &now, id); n != want || !ok {
				t.Errorf("%s is attempt %d, %t", id, n, ok)
			}
		}
	})
}

func TestRestartedAgentFindsWhatExitedMeanwhile(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.worker.Abandon()
		<-b.worker.Done()
		b.fake.QuietExit(id("web", 0), 7)
		b.fake.Take()
		b.start(nil)
		synctest.Wait()
		expectSorted(t, b.fake, "create web-1", "remove web-0", "setup", "start web-1")
		expect(t, "exit code", b.container("web").LastTerminationState.Terminated.ExitCode, 7)
	})
}

// A shim that does not answer an agent that starts is that of a busy host: what it runs is left alone until it answers.
func TestRestartedAgentWaitsForASilentShim(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(b *bench)
		restarts  int32
	}{
		"it runs":           {func(*bench) {}, 0},
		"it ended":          {func(b *bench) { b.fake.QuietExit(id("web", 0), 7) }, 1},
		"the host went off": {func(b *bench) { b.fake.Reboot() }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.start(nil)
				synctest.Wait()
				b.fake.SetSilent("web-0", true)
				b.restart(nil)
				time.Sleep(time.Minute)
				synctest.Wait()
				expect(t, "state", b.state("web"), "Running")
				expect(t, "restartCount", b.container("web").RestartCount, 0)
				c.meanwhile(b)
				b.fake.SetSilent("web-0", false)
				time.Sleep(time.Minute)
				synctest.Wait()
				expect(t, "state", b.state("web"), "Running")
				expect(t, "restartCount", b.container("web").RestartCount, c.restarts)
			})
		})
	}
}

func TestCorruptStateIsRebuiltFromContainers(t *testing.T) {
	for state, aside := range map[string]bool{"{": true, `{"format": 9, "uid": 1}`: false} { // half a file, and a newer agent's
		inBubble(t, testPod("web"), func(b *bench) { stateIsRebuilt(t, b, state, aside) })
	}
}

func stateIsRebuilt(t *testing.T, b *bench, state string, aside bool) {
	t.Helper()
	b.start(nil)
	synctest.Wait()
	b.fake.Exit(id("web", 0), 1)
	synctest.Wait()
	started := b.container("web").State.Running.StartedAt
	b.worker.Abandon()
	<-b.worker.Done()
	path := filepath.Join(b.cfg.Dir, testUID, statusFile)
	if err := os.WriteFile(path, []byte(state), 0o600); err != nil {
		t.Fatal(err)
	}
	b.fake.Take()
	time.Sleep(time.Minute)
	b.start(nil)
	synctest.Wait()
	expectCalls(t, b.fake, "setup")
	web := b.container("web")
	expect(t, "restartCount", web.RestartCount, 1)
	expect(t, "startedAt", web.State.Running.StartedAt.Equal(&started), true)
	expect(t, "reported", b.reported("StateRebuilt"), 1)
	if _, err := os.Stat(path + ".corrupt"); (err == nil) != aside {
		t.Errorf("%s: set aside: %v", state, err)
	}
}

func TestRebootStartsTheNextAttemptAndAsksNobody(t *testing.T) {
	for _, kept := range []bool{true, false} {
		t.Run(fmt.Sprint("status.json kept: ", kept), func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.start(nil)
				synctest.Wait()
				b.worker.Abandon()
				<-b.worker.Done()
				b.fake.Reboot()
				if !kept {
					if err := os.Remove(filepath.Join(b.cfg.Dir, testUID, statusFile)); err != nil {
						t.Fatal(err)
					}
				}
				b.fake.Take()
				b.start(nil)
				synctest.Wait()
				expectSorted(t, b.fake, "create web-1", "remove web-0", "setup", "start web-1")
				web := b.container("web")
				expect(t, "restartCount", web.RestartCount, 1)
				last := web.LastTerminationState.Terminated
				expect(t, "last", fmt.Sprint(last.Reason, last.ExitCode), "Unknown255")
			})
		})
	}
}

func TestHalfMadeContainerIsMadeAgain(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.fake.SetHang("create web-0", true)
		b.start(nil)
		synctest.Wait()
		b.worker.Abandon()
		<-b.worker.Done()
		b.fake.SetHang("create web-0", false)
		b.fake.Add(runtime.ContainerStatus{ID: id("web", 0), Name: "web", ImageRef: "busybox", State: runtime.ContainerUnknown})
		b.fake.Take()
		b.start(nil)
		synctest.Wait()
		expectSorted(t, b.fake, "create web-0", "remove web-0", "setup", "start web-0")
		expect(t, "restartCount", b.container("web").RestartCount, 0)
	})
}

func TestRestartedAgentResumesAStop(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.fake.SetDeaf("web-0")
		b.start(nil)
		synctest.Wait()
		stop := Stop{Deadline: time.Now().Add(30 * time.Second)}
		b.worker.Stop(stop)
		time.Sleep(10 * time.Second)
		b.restart(&stop)
		<-b.worker.Done()
		expect(t, "deadline kept", time.Now(), stop.Deadline)
		expectCalls(t, b.fake, "signal web-0 ", "signal web-0 SIGKILL", "remove web-0", "teardown")
		expect(t, "OnGone calls", b.goneCalls(), 1)
	})
}
