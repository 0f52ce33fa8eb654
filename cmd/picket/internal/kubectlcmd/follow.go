package kubectlcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/printers"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/sys/chans"
)

// kubectlViewer is kubectl's original StatusViewerFn.
var kubectlViewer = polymorphichelpers.StatusViewerFn

// AddRolloutProgress makes rollout status exit if a rollout is stalled, as it does for a Deployment. On stderr it prints what happens
// next while a new pod is in trouble and, in a terminal, the progress of each host.
// kubectl's own lines on stdout are unchanged, but not repeated.
func AddRolloutProgress(root *cobra.Command, f cmdutil.Factory, errOut io.Writer) {
	polymorphichelpers.StatusViewerFn = func(mapping *meta.RESTMapping) (polymorphichelpers.StatusViewer, error) {
		viewer, err := kubectlViewer(mapping)
		if err != nil || mapping.GroupVersionKind.Kind != "DaemonSet" {
			return viewer, err
		}
		client, err := f.KubernetesClientSet()
		if err != nil {
			return nil, err
		}
		v := &progressViewer{StatusViewer: viewer, out: cli.Escaping(errOut), factory: f, pods: cli.PodReader{Client: client}}
		cmd := cli.MustFind(root, "rollout", "status")
		v.watches = cmdutil.GetFlagBool(cmd, "watch")
		v.setTimeout(cmdutil.GetFlagDuration(cmd, "timeout"))
		if v.watches && printers.IsTerminal(errOut) {
			v.fetchWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
				return cli.FetchWhy(context.Background(), f, name)
			}
		}
		return v, nil
	}
}

// progressViewer implements rollout status, which calls it whenever the DaemonSet has changed.
type progressViewer struct {
	polymorphichelpers.StatusViewer
	fetchWhy func(types.NamespacedName) (*whyinfo.Why, error) // nil: the progress of hosts is not printed
	out      io.Writer
	factory  cmdutil.Factory
	pods     report.Pods
	forLog   bool // see logProgress
	shown    shown
	// skipsAway ends the wait when only unreachable hosts are left, as apply does. rollout status waits for them, as in Kubernetes.
	skipsAway bool
	watches   bool      // otherwise the command only reports the present state
	deadline  time.Time // of the wait; zero if it has none

	stopDeadline func() // see exitOnFailedStart; nil if no deadline runs

	changed chan struct{} // signals that the DaemonSet has changed
	final   chan struct{} // closed to request the last refresh
	done    chan struct{} // closed when refreshLoop has returned

	heldMessage  string // the last status, if the rollout waits for a promotion, its window or unreachable hosts
	lastText     string
	lastObserved appsv1.DaemonSet
}

// logProgress makes a viewer without a terminal print report.Progress whenever it changes.
func (v *progressViewer) logProgress() {
	if v.fetchWhy != nil {
		return
	}
	v.forLog = true
	v.fetchWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		ctx, cancel := context.WithTimeout(context.Background(), cli.PingTimeout)
		defer cancel()
		return cli.DecodeWhy(cli.RequestWhy(ctx, v.factory, name, true))
	}
}

func (v *progressViewer) setTimeout(timeout time.Duration) {
	if timeout > 0 {
		v.deadline = time.Now().Add(timeout)
	}
}

// Status returns kubectl's text, or "" if the text has not changed. For a rollout that has failed or needs the user, it returns an error,
// worded like kubectl's for a Deployment. A rollout that waits for a promotion or its window counts as done.
func (v *progressViewer) Status(obj runtime.Unstructured, revision int64) (string, bool, error) {
	text, done, err := v.StatusViewer.Status(obj, revision)
	var ds appsv1.DaemonSet
	if convert := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.UnstructuredContent(), &ds); err == nil && convert == nil && !done {
		err = v.awaitFailure(&ds)
		if verdict.Of(&ds).AwaitsGate() {
			text, done = heldMessage(&ds), true
			v.heldMessage = text
		}
	}
	if err == nil {
		done, err = v.judgeAbsence(&ds, done)
	}
	v.warnAboutRisk(&ds)
	v.lastObserved = ds
	v.limitFirstStart(&ds, done || err != nil)
	if v.fetchWhy != nil {
		v.triggerRefresh(types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}, done || err != nil)
	}
	if text == v.lastText {
		return "", done, err
	}
	v.lastText = text
	return cli.EscapeControls(text), done, err
}

// judgeAbsence returns whether the wait ends, if only unreachable hosts lack the update. done is kubectl's opinion, which ignores the
// hosts that have never had a pod.
func (v *progressViewer) judgeAbsence(ds *appsv1.DaemonSet, done bool) (bool, error) {
	away := report.ConditionOf(ds, failure.ConditionHostsAway)
	if away.Reason == "" {
		return done, nil
	}
	text := fmt.Sprintf("daemon set %q: %s", ds.Name, away.Message)
	isFirstStatus := v.lastObserved.Name == ""
	switch {
	case v.skipsAway && report.IsDoneWhereReachable(ds, isFirstStatus):
		v.heldMessage = "Warning: " + text + "\n"
		return true, nil
	case v.skipsAway && done:
		return false, errors.New(text)
	}

	done = done && verdict.Of(ds).State != verdict.OutOfReach
	if !done && v.shown.add(text) {
		fmt.Fprintln(v.out, "Waiting for "+text)
	}
	return done, nil
}

// warnAboutRisk prints what happens next when a new pod gets into trouble. The message then changes with each restart, which is no news.
func (v *progressViewer) warnAboutRisk(ds *appsv1.DaemonSet) {
	if report.ConditionOf(&v.lastObserved, failure.ConditionAtRisk).Message != "" {
		return
	}
	outlook := report.ConditionOf(ds, failure.ConditionAtRisk).Message
	if outlook == "" {
		return
	}
	isNew := v.shown.add(report.WithoutVariables(outlook))
	if isNew {
		fmt.Fprintf(v.out, "Warning: daemon set %q: %s\n", ds.Name, outlook)
	}
}

// limitFirstStart runs the progress deadline in this program while it waits for a revision that the hosts never fail.
func (v *progressViewer) limitFirstStart(ds *appsv1.DaemonSet, ended bool) {
	switch waits := !ended && report.StartsWithoutTrial(ds); {
	case waits && v.stopDeadline == nil:
		v.stopDeadline = exitOnFailedStart(v.factory, ds, &v.shown)
	case !waits && v.stopDeadline != nil:
		v.stopDeadline()
		v.stopDeadline = nil
	}
}

// heldMessage describes a rollout that waits for a promotion or its window.
func heldMessage(ds *appsv1.DaemonSet) string {
	message := report.ConditionOf(ds, daemonset.ConditionBlocked).Message
	s := ds.Status
	return fmt.Sprintf("daemon set %q: %d of %d pods are updated; %s\n", ds.Name, s.UpdatedNumberScheduled, s.DesiredNumberScheduled, message)
}

// triggerRefresh wakes refreshLoop, and starts it on the first call. It blocks kubectl's watch only for the last refresh.
func (v *progressViewer) triggerRefresh(name types.NamespacedName, last bool) {
	if v.changed == nil {
		v.changed, v.final, v.done = make(chan struct{}, 1), make(chan struct{}), make(chan struct{})
		go v.refreshLoop(name)
	}
	if last {
		close(v.final)
		<-v.done
		return
	}
	chans.Signal(v.changed)
}

const (
	// refreshInterval is how often a wait asks for the hosts while the DaemonSet does not change. An error of a pod may not change it.
	refreshInterval = 5 * time.Second
	// maxRefreshPause limits how long a slow request delays the next request, and so the cause of a failure.
	maxRefreshPause = 10 * time.Second
)

// refreshLoop prints the progress of the hosts and the causes of their errors. The request is expensive in a large fleet, so the loop pauses
// for ten times its duration.
func (v *progressViewer) refreshLoop(name types.NamespacedName) {
	defer close(v.done)
	p := progressPrinter{out: v.out, printed: map[string]string{}, shown: &v.shown}
	show := p.printChanges
	comparisons := comparisonPrinter{out: v.out, shown: &v.shown, fetch: func(why *whyinfo.Why) ([]report.Comparison, int) {
		return cli.FetchComparisons(context.Background(), v.factory, why)
	}}
	if v.forLog {
		show = p.printSummary
	}
	refresh := time.NewTicker(refreshInterval)
	defer refresh.Stop()
	for last := false; !last; {
		select {
		case <-v.changed:
		case <-refresh.C:
		case <-v.final:
			last = true
		}
		began := time.Now()
		why, err := v.fetchWhy(name)
		pause := time.After(min(10*time.Since(began), maxRefreshPause))
		if err == nil { // otherwise kubectl's own request reports the error
			show(why)
			v.printCauses(why)
			comparisons.print(why)
		}
		select {
		case <-pause:
		case <-v.final:
		}
	}
}

// printCauses prints the errors of the pods, and the lookups that hold the update back.
func (v *progressViewer) printCauses(why *whyinfo.Why) {
	for _, image := range why.Images {
		blocks := image.Reason == reasons.RegistryRefused || image.Reason == reasons.FallbackImage
		if !blocks {
			continue
		}
		isNew := v.shown.add(image.Reference + " " + image.Reason)
		if isNew {
			fmt.Fprintln(v.out, image.Message)
		}
	}
	hasError := func(h whyinfo.Host) bool { return report.HasError(h, time.Now()) }
	for _, line := range v.shown.newCauses(v.pods, why, hasError) {
		fmt.Fprintln(v.out, line)
	}
}

// progressPrinter prints the changes between successive states of a rollout.
type progressPrinter struct {
	out     io.Writer
	printed map[string]string // by host: its state or error
	shown   *shown
	began   bool // printSummary has printed a line
}

// printOnce prints a text, unless the wait has printed it before.
func (p *progressPrinter) printOnce(text string) { p.printOnceFor(text, text) }

func (p *progressPrinter) printOnceFor(key, text string) {
	isNew := p.shown.add(key)
	if isNew {
		fmt.Fprintln(p.out, text)
	}
}

// printSummary prints one line if the rollout has a new state. It prints nothing about a rollout that is complete from the start, or
// about a rollback, which the error of the wait reports.
func (p *progressPrinter) printSummary(why *whyinfo.Why) {
	state := why.Rollout.State
	if state == reasons.RolledBack || (state == reasons.Complete && !p.began) {
		return
	}
	p.began = true
	p.printOnce(report.Progress(why))
}

// printChanges prints a line for each host that was updated or has begun to wait since the last call. In a large fleet it prints one line
// for all updated hosts, and one for each reason. Hosts that are up to date at the first call are only counted.
func (p *progressPrinter) printChanges(why *whyinfo.Why) {
	if why.Rollout.State == reasons.RolledBack {
		return // the hosts are up to date with the previous version
	}
	first, many := len(p.printed) == 0, len(why.Hosts) > report.ManyHosts
	var before, updated, failed []whyinfo.Host
	for _, h := range why.Hosts {
		was, is := p.printed[h.Host], progressState(h)
		p.printed[h.Host] = is
		switch {
		case is == upToDate && (first || was == is):
			before = append(before, h)
		case is == upToDate:
			updated = append(updated, h)
		case report.HasError(h, time.Now()): // see printCauses
		case report.HasProblem(h) && was != is && many:
			failed = append(failed, h)
		case report.HasProblem(h) && was != is:
			p.printOnceFor(h.Host+" "+is, h.Host+": "+h.Message)
		}
	}
	for _, g := range report.GroupHosts(failed) {
		fmt.Fprintf(p.out, "%s: %s\n", daemonset.Named(g.Names), g.First.Message)
	}
	if first && len(before) > 0 {
		fmt.Fprintf(p.out, "%s is up to date on %d of %d hosts\n", why.Name, len(before), why.Rollout.Desired)
	}
	if many && len(updated) > 0 {
		fmt.Fprintf(p.out, "%s: %s available, %d of %d\n", daemonset.Named(hostNames(updated)), cli.Pluralize(len(updated), "new pod"), len(before)+len(updated), why.Rollout.Desired)
		updated = nil
	}
	for i, h := range updated {
		fmt.Fprintf(p.out, "%s: pod %s is available, %d of %d\n", h.Host, h.Pod, len(before)+i+1, why.Rollout.Desired)
	}
	p.printRolloutState(why.Rollout, why.Waves)
}

func hostNames(hosts []whyinfo.Host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Host)
	}
	return names
}

const upToDate = "up to date"

// progressState returns the state of a host by which progressPrinter detects changes.
func progressState(h whyinfo.Host) string {
	switch {
	case report.HasProblem(h):
		return report.ReasonOf(h)
	case h.State == reasons.Available && h.Current:
		return upToDate
	}
	return "on its way"
}

// printRolloutState prints a message when the rollout is blocked or paused, or when a wave is soaking.
func (p *progressPrinter) printRolloutState(r whyinfo.Rollout, waves []whyinfo.Wave) {
	soaks := slices.ContainsFunc(waves, func(w whyinfo.Wave) bool { return w.State == reasons.Soaking })
	waits := slices.Contains([]string{reasons.Blocked, reasons.Paused, reasons.Delayed}, r.State)
	if !soaks && !waits {
		return
	}
	p.printOnce(r.Message)
	if r.Command != "" {
		p.printOnce(report.NextCommand(r))
	}
}
