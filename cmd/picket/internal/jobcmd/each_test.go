package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// scriptedJob is a Job whose hosts depend on the time since its start. A pod's name is its host's name.
type scriptedJob struct {
	began time.Time
	hosts func(elapsed time.Duration) ([]job.Host, error)
	read  func(ctx context.Context, pod string) (string, error)
}

func (s *scriptedJob) report(context.Context) (*job.Report, error) {
	hosts, err := s.hosts(time.Since(s.began))
	r := &job.Report{ObjectMeta: metav1.ObjectMeta{UID: "uid"}, Hosts: hosts}
	for _, h := range hosts {
		if h.State == job.Succeeded {
			r.Counts.Succeeded++
		}
	}
	return r, err
}

func (s *scriptedJob) log(ctx context.Context, pod string, limit int64) ([]byte, error) {
	text, err := "ok\n", error(nil)
	if s.read != nil {
		text, err = s.read(ctx, pod)
	}
	return []byte(text[:min(int64(len(text)), limit)]), err
}

func (*scriptedJob) waitingReason(context.Context, string) string {
	return "ErrImagePull: nosuch: not found"
}

// follow returns what picket each prints, and how long it takes.
func (s *scriptedJob) follow(ctx context.Context, timeout time.Duration) (text string, complete bool, took time.Duration, err error) {
	s.began = time.Now()
	result, err := newEachFollower(s, 100, nil).follow(ctx, timeout)
	result.addUnlisted([]corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "a"}}})
	var out strings.Builder
	result.print(&out)
	return out.String(), result.isComplete(), time.Since(s.began), err
}

func succeededOn(node string) job.Host {
	return job.Host{Node: node, State: job.Succeeded, ExitCode: new(int32(0)), Pod: node}
}

func runningOn(node string) job.Host { return job.Host{Node: node, State: job.Running, Pod: node} }

func TestEachEnds(t *testing.T) {
	type step struct {
		hosts []job.Host
		err   error
	}
	running, done := step{hosts: []job.Host{succeededOn("a"), runningOn("b")}}, step{hosts: []job.Host{succeededOn("a"), succeededOn("b")}}
	waiting := job.Host{Node: "c", State: job.Waiting, Message: "waiting for its turn"}
	lost := step{hosts: []job.Host{succeededOn("a"), {Node: "b", State: job.Running, Pod: "b", Unreachable: true}, waiting}}
	down := step{err: errors.New("connection refused")}
	overtaken := step{hosts: []job.Host{succeededOn("a"), {Node: "b", State: job.Succeeded, Reason: job.HostNoDetails}}}
	pulling := step{hosts: []job.Host{succeededOn("a"), {Node: "b", State: job.Running, Pod: "b", Reason: "ImagePullBackOff"}}}
	notPulled := step{hosts: []job.Host{succeededOn("a"), {Node: "b", State: job.Failed, Message: "the pod could not start: ImagePullBackOff"}}}
	for name, tt := range map[string]struct {
		steps       [3]step // before 10 s, before 30 s, and later
		interruptAt time.Duration
		want        string
		err         string
		within      time.Duration
	}{
		"a long command":                {steps: [3]step{running, running, done}, want: "a, b: exit code 0\n    ok\n\nSucceeded on 2 of 2 hosts.\n", within: 32 * time.Second},
		"the door's agent restarts":     {steps: [3]step{running, down, done}, want: "Succeeded on 2 of 2 hosts.", within: 32 * time.Second},
		"a host is briefly unreachable": {steps: [3]step{running, lost, done}, want: "Succeeded on 2 of 2 hosts.", within: 32 * time.Second},
		"the finish overtakes a status": {steps: [3]step{overtaken, done}, want: "a, b: exit code 0\n    ok\n\nSucceeded on 2 of 2 hosts.\n", within: 11 * time.Second},
		"that status never arrives":     {steps: [3]step{running, overtaken, overtaken}, want: "The output of 1 host is missing", within: 22 * time.Second},
		"the image is missing":          {steps: [3]step{pulling, notPulled}, want: "b: failed: the pod could not start: ErrImagePull: nosuch: not found\n", within: 11 * time.Second},
		"a host dies": {
			steps: [3]step{running, lost, lost}, within: 45 * time.Second,
			want: "b: interrupted: the host became unreachable while it was running the command\n\n" +
				"c: missed: the host had not reported a start when the Job could not continue (waiting for its turn)\n\nSucceeded on 1 of 3 hosts, 1 interrupted, 1 missed.\n",
		},
		"the command hangs": {
			steps: [3]step{running, running, running}, within: 5 * time.Minute,
			want: "b: interrupted: the command had not exited when --timeout passed\n    ok\n",
		},
		"Ctrl-C": {
			steps: [3]step{running, running, running}, interruptAt: time.Second, within: time.Second, err: "interrupted",
			want: "a: exit code 0\n    ok\n\nb: interrupted: the command had not exited when picket each was interrupted\n    ok\n",
		},
		"the door dies": {
			steps: [3]step{running, down, down}, within: 45 * time.Second, err: "connection refused",
			want: "b: interrupted: the command had not exited when the connection was lost",
		},
		"no report arrives":        {steps: [3]step{down, down, down}, within: 35 * time.Second, err: "connection refused", want: "a: interrupted: the state of the Job is unknown"},
		"somebody deletes the Job": {steps: [3]step{running, {err: errJobDeleted}}, within: 12 * time.Second, err: "deleted", want: "a: exit code 0"},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				s := &scriptedJob{hosts: func(elapsed time.Duration) ([]job.Host, error) {
					at := tt.steps[min((elapsed+10*time.Second)/(20*time.Second), 2)]
					return at.hosts, at.err
				}}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if tt.interruptAt > 0 {
					time.AfterFunc(tt.interruptAt, cancel)
				}
				text, complete, took, err := s.follow(ctx, 5*time.Minute)
				if !strings.Contains(text, tt.want) || complete != strings.Contains(tt.want, "2 of 2") || took > tt.within {
					t.Errorf("after %s, complete is %t, and the output is:\n%s\nwant:\n%s", took, complete, text, tt.want)
				}
				if (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
					t.Errorf("error is %v, want %q", err, tt.err)
				}
			})
		})
	}
}

func TestEachOutputOfALargeFleet(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		hosts := []job.Host{succeededOn("a")}
		for i := range 4999 {
			hosts = append(hosts, succeededOn(fmt.Sprintf("h%04d", i)))
		}
		var open, retries atomic.Int32
		s := &scriptedJob{hosts: func(time.Duration) ([]job.Host, error) { return hosts, nil }}
		s.read = func(_ context.Context, pod string) (string, error) {
			defer open.Add(-1)
			if n := open.Add(1); n > maxOutputRequests {
				t.Errorf("%d requests are open", n)
			}
			time.Sleep(10 * time.Millisecond)
			switch {
			case pod == "h0007":
				return strings.Repeat("x", 1000), nil
			case pod == "h0008", pod == "h0009" && retries.Add(1) == 1:
				return "", errors.New("host is down")
			case pod == "h0010":
				return strings.Repeat("y", 100), nil
			}
			return "ok\n", nil
		}
		text, complete, _, err := s.follow(t.Context(), time.Hour)
		_, rest, _ := strings.Cut(text, " more: ")
		want := "exit code 0\n    ok\n\n" +
			"h0007: exit code 0\n    " + strings.Repeat("x", 100) + "\nThe output was cut after 100 bytes. To see more, raise --limit-bytes.\n\n" +
			"h0008: exit code 0\nCannot read the output: host is down\n\n" +
			"h0010: exit code 0\n    " + strings.Repeat("y", 100) + "\n\n" +
			"Succeeded on 5000 of 5000 hosts. The output of 1 host is missing.\n"
		if rest != want || complete || err != nil {
			t.Errorf("complete is %t, the error %v, and the output:\n%s", complete, err, text)
		}
	})
}

func TestEachSuggestsAShell(t *testing.T) {
	for _, tt := range []struct {
		command []string
		code    int32
		want    string
	}{
		{[]string{"echo 'a' | wc"}, 127, `-- sh -c 'echo '\''a'\'' | wc'`},
		{[]string{"/opt/my tool"}, 1, "failed."},
		{[]string{"nosuch"}, 127, "failed."},
		{[]string{"sh", "-c", "nosuch x"}, 127, "failed."},
	} {
		var out strings.Builder
		r := &eachResult{Command: tt.command, Hosts: []eachHost{{Node: "a", State: job.Failed, ExitCode: &tt.code}}}
		if err := r.print(&out); err != nil || !strings.HasSuffix(out.String(), tt.want+"\n") {
			t.Errorf("%q: got %v\n%s", tt.command, err, &out)
		}
	}
}

func TestEachProgress(t *testing.T) {
	var out strings.Builder
	p := &eachProgress{out: &out}
	for range 2 {
		p.show(&job.Report{Counts: job.Counts{Desired: 9, Waiting: 4, Running: 2, Succeeded: 2, Failed: 1}})
	}
	p.clear()
	const line = "3 of 9 hosts done, 2 running, 1 failed"
	if want := "\r\r" + line + "\r" + strings.Repeat(" ", len(line)) + "\r"; out.String() != want {
		t.Errorf("the terminal gets %q, want %q", out.String(), want)
	}
}
