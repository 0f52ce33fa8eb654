package pod

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// keepLogs gives the bench's workers ExpiringLogs, as a starting agent does.
func (b *bench) keepLogs() {
	b.cfg.ExpiringLogs = OpenExpiringLogs(b.cfg, filepath.Join(filepath.Dir(b.cfg.Dir), "expiring.json"), time.Now())
}

func (b *bench) expireAfter(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	b.cfg.ExpiringLogs.Expire(time.Now())
}

// crashWithLog has an attempt of container web write a log and fail. It returns when the next attempt runs.
func (b *bench) crashWithLog(attempt int, log string) {
	b.t.Helper()
	synctest.Wait()
	if err := os.WriteFile(b.worker.exec.logPath("web", attempt), []byte(log), 0o600); err != nil {
		b.t.Fatal(err)
	}
	b.fake.Exit(id("web", attempt), 1)
	for synctest.Wait(); b.state("web") == "CrashLoopBackOff"; synctest.Wait() {
		time.Sleep(100 * time.Millisecond)
	}
}

// shipped returns what a log shipper reads through the link of an attempt.
func (b *bench) shipped(attempt int) string {
	text, _ := os.ReadFile(b.worker.exec.logLink("web", attempt)) // missing: nothing
	return string(text)
}

func TestLogOfAFirstCrashStaysForShippers(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.keepLogs()
		b.start(nil)
		b.crashWithLog(0, strings.Repeat("the cause\n", 1<<16))
		for attempt := 1; attempt < 4; attempt++ {
			b.crashWithLog(attempt, "the lock file is there")
		}
		b.expireAfter(20 * time.Second)
		expect(t, "the first log is there", strings.HasPrefix(b.shipped(0), "the cause"), true)
		if used, err := b.cfg.logUsage(t.Context(), b.pod, "web"); used > 1<<18 || err != nil {
			t.Errorf("expiring logs count towards the container's storage limit: %d bytes, %v", used, err)
		}

		b.keepLogs()
		b.restart(nil)
		b.expireAfter(LogRetention - time.Second)
		expect(t, "the first log is there after a restart of the agent", strings.HasPrefix(b.shipped(0), "the cause"), true)
		b.expireAfter(time.Second)
		expect(t, "logs in the end", names(t, filepath.Dir(b.worker.exec.logPath("web", 0))), "3.log")
		expect(t, "links in the end", len(strings.Fields(names(t, b.cfg.ContainerLogs))), 2)
	})
}

func TestPreviousLogStaysWhileTheNextAttemptCannotBeCreated(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.keepLogs()
		b.start(nil)
		b.fake.SetFail("create web-1", errors.New("broken"))
		b.crashWithLog(0, "the cause")
		b.expireAfter(time.Hour)
		expect(t, "log", b.shipped(0), "the cause")
	})
}

func TestLogsOfARemovedPodStayForShippers(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.keepLogs()
		run := func(log string) {
			b.start(nil)
			b.crashWithLog(0, log)
			b.worker.Stop(Stop{})
			<-b.worker.Done()
		}
		run("")
		expect(t, "logs of a pod that wrote nothing", names(t, b.cfg.PodLogs)+names(t, b.cfg.ContainerLogs), "")

		run("bye")
		b.expireAfter(LogRetention - time.Second)
		expect(t, "log", b.shipped(0), "bye")
		b.expireAfter(time.Second)
		expect(t, "logs in the end", names(t, b.cfg.PodLogs)+names(t, b.cfg.ContainerLogs), "")
		expect(t, "files in the end", names(t, filepath.Dir(b.cfg.Dir)), "links logs pods")

		run("bye")
		b.start(nil) // a pod with the same uid
		synctest.Wait()
		expect(t, "log of the new pod", b.shipped(0), "")
		b.crashWithLog(0, "hello")
		b.expireAfter(time.Hour)
		expect(t, "log of the new pod later", b.shipped(0), "hello")
	})
}

func TestExpiringLogsAreBounded(t *testing.T) {
	cfg := &Config{PodLogs: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	cfg.ExpiringLogs = OpenExpiringLogs(cfg, filepath.Join(t.TempDir(), "expiring.json"), time.Now())
	dir := func(n int) string { return filepath.Join(cfg.PodLogs, fmt.Sprint("default_web_", n)) }
	remove := func(n int, bytes int64) {
		path := filepath.Join(dir(n), "0.log")
		if err := errors.Join(os.Mkdir(dir(n), 0o755), os.WriteFile(path, nil, 0o600), os.Truncate(path, bytes), cfg.expirePodLogs(dir(n))); err != nil {
			t.Fatal(err)
		}
	}
	remove(0, 10)
	remove(1, maxExpiringBytes-100)
	remove(2, 100)
	expect(t, "over the size, the largest is removed", names(t, cfg.PodLogs), "default_web_0 default_web_2")
	for n := 3; n < maxExpiringLogs+2; n++ {
		remove(n, 10)
	}
	expect(t, "number", len(strings.Fields(names(t, cfg.PodLogs))), maxExpiringLogs)
	expect(t, "over the number, the oldest is removed", isDirectory(dir(0)), false)

	cfg.ExpiringLogs = OpenExpiringLogs(cfg, filepath.Join(t.TempDir(), "missing", "expiring.json"), time.Now())
	remove(-1, 10)
	expect(t, "a log that cannot be listed stays", isDirectory(dir(-1)), false)
}

func TestDamagedListOfExpiringLogsRemovesNothingElse(t *testing.T) {
	cfg := &Config{PodLogs: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	file := filepath.Join(t.TempDir(), "expiring.json")
	for _, list := range []string{"", "[{", `[{}, {"pod": "."}, {"pod": "other"}, {"pod": "a_b_c/../other"}]`} {
		if err := errors.Join(os.MkdirAll(filepath.Join(cfg.PodLogs, "other"), 0o755), os.WriteFile(file, []byte(list), 0o600)); err != nil {
			t.Fatal(err)
		}
		OpenExpiringLogs(cfg, file, time.Time{}).Expire(time.Now())
		expect(t, list, names(t, cfg.PodLogs), "other")
	}
}
