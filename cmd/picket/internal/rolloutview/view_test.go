package rolloutview

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/charmbracelet/x/ansi"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func updateOf(hosts ...whyinfo.Host) Update {
	why := &whyinfo.Why{Hosts: hosts, Waves: []whyinfo.Wave{{Hosts: 1}, {}, {Hosts: int32(len(hosts) - 1)}}}
	why.Namespace, why.Name = "default", "unbound"
	why.Rollout = whyinfo.Rollout{State: reasons.Progressing, Revision: 4, RevisionHash: "abc", Undo: "picket rollout undo ds/unbound"}
	return Update{Why: why, Change: history.Change{Changed: []string{"image unbound:1.19 -> unbound:1.20"}}}
}

func waiting(name string) whyinfo.Host {
	return whyinfo.Host{Host: name, Placed: true, Wave: 3, State: reasons.Available, Reason: reasons.Wave}
}

func stopping(name string, since time.Time) whyinfo.Host {
	h := waiting(name)
	h.State, h.Reason, h.Since = reasons.Updating, reasons.Terminating, &metav1.Time{Time: since}
	return h
}

func ready(name string, wave int) whyinfo.Host {
	return whyinfo.Host{Host: name, Placed: true, Wave: wave, Current: true, State: reasons.Available, TurnSeconds: 3}
}

func watching(name string, since time.Time) whyinfo.Host {
	h := ready(name, 1)
	h.Reason, h.Since, h.Until = reasons.Soaking, &metav1.Time{Time: since}, &metav1.Time{Time: since.Add(2 * time.Minute)}
	return h
}

func expectLines(t *testing.T, got []string, want string) {
	t.Helper()
	if text := strings.Join(got, "\n"); text != strings.TrimPrefix(want, "\n") {
		t.Errorf("got:\n%s\nwant:%s", text, want)
	}
}

func TestFrameOfASoak(t *testing.T) {
	began := time.Unix(1000, 0)
	f := frame{width: 79, height: 23, began: began, now: began.Add(75 * time.Second)}
	u := updateOf(watching("web1", began.Add(3*time.Second)), waiting("web2"), waiting("web3"), whyinfo.Host{Host: "db1"})
	expectLines(t, f.lines(u, nil), `
unbound: image unbound:1.19 -> unbound:1.20, on 3 hosts (1m15s)
  ⠋ web1  canary  watching  ███████░░░░░  48s left
  · web2, web3    waiting
To go back: picket rollout undo ds/unbound
To skip the wait: picket rollout promote ds/unbound --all`)
}

func TestAHostThatHadTheRevisionShowsNoTime(t *testing.T) {
	changed := time.Unix(1000, 0)
	kept, replaced := ready("web1", 3), ready("web2", 3)
	kept.Since, replaced.Since = &metav1.Time{Time: changed.Add(-time.Hour)}, &metav1.Time{Time: changed.Add(3 * time.Second)}
	u := updateOf(kept, replaced)
	u.Change.Time = changed

	expectLines(t, frame{width: 79}.hostLines(u), "\n  ✓ web1  ready\n  ✓ web2  ready in 3s")
}

// crowdedUpdate has long names, many waves, every kind of trouble, and text that would control a terminal.
func crowdedUpdate(hosts int, now time.Time) Update {
	var list []whyinfo.Host
	for i := range hosts {
		name := fmt.Sprintf("web-%04d.rack-7.frankfurt.example.com", i)
		off, crashing := waiting(name), ready(name, 1)
		off.State = reasons.Silent
		crashing.State, crashing.Reason = reasons.NotReady, reasons.CrashLoopBackOff
		h := []whyinfo.Host{ready(name, 1), watching(name, now), stopping(name, now), off, crashing, waiting(name)}[i%6]
		h.Wave = 1 + i/6%15
		list = append(list, h)
	}

	u := updateOf(list...)
	u.Why.Waves = slices.Repeat([]whyinfo.Wave{{Hosts: 1}}, 15)
	u.Why.Name = strings.Repeat("long-name-", 6)
	u.Why.Rollout.State, u.Why.Rollout.Message = reasons.Blocked, strings.Repeat("blocked: 日本語 \x1b[2J\n", 40)
	u.Change.Changed = slices.Repeat([]string{"env[\x1b]0;title\a] changed"}, 20)
	return u
}

func TestFramesFitTheTerminal(t *testing.T) {
	now := time.Unix(1000, 0)
	queue := make([]*appsv1.DaemonSet, 9)
	for i := range queue {
		queue[i] = &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "monitoring", Name: fmt.Sprint(strings.Repeat("exporter-", 7), i)}}
	}

	for _, hosts := range []int{1, 8, 9, 1000} {
		for _, size := range [][2]int{{79, 23}, {39, 9}, {5, 2}, {1, 1}} {
			f := frame{width: size[0], height: size[1], began: now, now: now}
			lines := f.lines(crowdedUpdate(hosts, now), queue)
			if len(lines) == 0 || len(lines) > f.height {
				t.Errorf("%d hosts in %v take %d lines", hosts, size, len(lines))
			}
			for _, line := range lines {
				if ansi.StringWidth(line) > f.width || strings.ContainsAny(line, "\x1b\a\n") {
					t.Errorf("%d hosts in %v have the line %q", hosts, size, line)
				}
			}
		}
	}
}

func TestFrameOfALargeFleetAndAQueue(t *testing.T) {
	now := time.Unix(1000, 0)
	hosts := []whyinfo.Host{stopping("web412", now), stopping("web413", now.Add(-5*time.Second))}
	for i := 414; i < 1000; i++ {
		hosts = append(hosts, waiting(fmt.Sprint("web", i)))
	}
	u := updateOf(hosts...)
	u.Why.Omitted = 412
	next := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "logs", Name: "shipper", Generation: 2}}
	next.Status = appsv1.DaemonSetStatus{UpdatedNumberScheduled: 7, DesiredNumberScheduled: 1000}

	expectLines(t, frame{width: 79, height: 23, began: now, now: now}.lines(u, []*appsv1.DaemonSet{next}), `
unbound: image unbound:1.19 -> unbound:1.20, on 1000 hosts (0s)
  ⠋ 412 of 1000 hosts are ready  ████░░░░░░░░
  ⠋ web412, web413               stopping the old pod (5s)
  · web414, web415 and 584 more  waiting
To go back: picket rollout undo ds/unbound
⠋ logs/shipper: 7 of 1000 hosts updated`)
}

// logOf shows states one second after another, and returns the lines with the seconds since the start in place of their times.
func logOf(t *testing.T, states func(began time.Time) []Update) (lines []string) {
	synctest.Test(t, func(*testing.T) {
		var out strings.Builder
		display, began := New(&out), time.Now()
		all := states(began)
		for _, u := range all {
			display.Show(u)
			time.Sleep(time.Second)
		}
		display.End(false)
		display.Conclude(all[len(all)-1].Why, time.Since(began))

		text := out.String()
		for second := range 200 {
			text = strings.ReplaceAll(text, began.Add(time.Duration(second)*time.Second).Local().Format(time.TimeOnly), fmt.Sprint("+", second))
		}
		lines = strings.Split(strings.TrimSpace(text), "\n")
	})
	return lines
}

func TestLogHasALineForEachChange(t *testing.T) {
	lines := logOf(t, func(began time.Time) []Update {
		slow := updateOf(ready("web1", 1), ready("web2", 3), stopping("web3", began))
		cutOff := slow
		cutOff.Err = errors.New("connection refused")
		return slices.Concat(
			[]Update{updateOf(waiting("web1"), waiting("web2"), waiting("web3")), updateOf(stopping("web1", began), waiting("web2"), waiting("web3"))},
			slices.Repeat([]Update{updateOf(watching("web1", began), waiting("web2"), waiting("web3"))}, 3),
			slices.Repeat([]Update{slow}, 6),
			[]Update{cutOff, cutOff, updateOf(ready("web1", 1), ready("web2", 3), ready("web3", 3))},
		)
	})
	expectLines(t, lines, `
+0 unbound: image unbound:1.19 -> unbound:1.20, on 3 hosts
+2 unbound: web1 (canary): ready in 3s; watching until +120
+5 unbound: web2: ready in 3s
+9 unbound: web3: stopping the old pod
+11 unbound: cannot read the progress, and retrying: connection refused
+13 unbound: web3: ready in 3s
+14 unbound runs revision 4 on 3 of 3 hosts (14s)`)
}

func TestLogCountsTheHostsOfALargeFleet(t *testing.T) {
	lines := logOf(t, func(time.Time) (states []Update) {
		for done := 0; done <= 100; done += 4 {
			var hosts []whyinfo.Host
			for i := done; i < 100; i++ {
				hosts = append(hosts, waiting(fmt.Sprint("web", i)))
			}
			u := updateOf(hosts...)
			u.Why.Omitted = done
			states = append(states, u)
		}
		return states
	})
	expectLines(t, lines, `
+0 unbound: image unbound:1.19 -> unbound:1.20, on 100 hosts
+10 unbound: 40 of 100 hosts are ready
+20 unbound: 80 of 100 hosts are ready
+26 unbound runs revision 4 on 100 of 100 hosts (26s)`)
}
