package kubectlcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	cmdwait "k8s.io/kubectl/pkg/cmd/wait"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

// jobResults maps the values of wait's --for that a finished Job either meets or can never meet.
var jobResults = map[string]batchv1.JobConditionType{
	"condition=complete": batchv1.JobComplete, "condition=complete=true": batchv1.JobComplete,
	"condition=failed": batchv1.JobFailed, "condition=failed=true": batchv1.JobFailed,
}

// AddWaitFailures makes wait fail as soon as a Job has finished with the other result, or a new DaemonSet has failed. kubectl would wait
// until its timeout.
func AddWaitFailures(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) {
	cmd := cli.MustFind(root, "wait")
	cmd.ResetFlags() // kubectl's own flags are bound to options that this package cannot read
	flags := cmdwait.NewWaitFlags(f, streams)
	flags.AddFlags(cmd)
	cmd.Example += "\n\n" + templates.Examples(`
		# Wait until the Job "cleanup" has succeeded on its hosts; the command exits with code 1 as soon as the Job has failed
		kubectl wait --for=condition=Complete job/cleanup --timeout=1h`)
	cmd.Run = func(cmd *cobra.Command, args []string) {
		o, err := flags.ToOptions(args)
		cmdutil.CheckErr(err)
		for i, condition := range o.ForCondition {
			if result, ok := jobResults[strings.ToLower(condition)]; ok && o.Timeout > 0 {
				o.ConditionFn[i] = withJobResult(f, result, o.ConditionFn[i])
			}
			if awaitsPods.MatchString(condition) && o.Timeout > 0 {
				o.ConditionFn[i] = unlessNeverRuns(f, o.ConditionFn[i])
			}
		}
		cmdutil.CheckErr(o.RunWaitContext(cmd.Context()))
	}
}

// withJobResult returns a condition that waits for the result of a Job, and calls other for other kinds.
func withJobResult(f cmdutil.Factory, result batchv1.JobConditionType, other cmdwait.ConditionFunc) cmdwait.ConditionFunc {
	return func(ctx context.Context, info *resource.Info, o *cmdwait.WaitOptions) (runtime.Object, bool, error) {
		j := jobOf(info)
		if j == nil {
			return other(ctx, info, o)
		}
		j, err := awaitJobResult(ctx, f, j, result, manifest.IsJobFinished)
		if err != nil {
			return nil, false, err
		}
		warnAboutMissedHosts(o.ErrOut, j)
		j.SetGroupVersionKind(info.Mapping.GroupVersionKind) // the client drops it
		return j, true, nil
	}
}

// jobOf returns the Job that a command of kubectl has read or written; nil for other kinds.
func jobOf(info *resource.Info) *batchv1.Job {
	object, ok := info.Object.(*unstructured.Unstructured)
	j := &batchv1.Job{}
	if !ok || info.Mapping.GroupVersionKind != batchv1.SchemeGroupVersion.WithKind(manifest.KindJob) ||
		runtime.DefaultUnstructuredConverter.FromUnstructured(object.Object, j) != nil {
		return nil
	}
	return j
}

// awaitJobResult returns a Job when it is done. It returns an error if the Job has another result than wanted, or is deleted first.
func awaitJobResult(ctx context.Context, f cmdutil.Factory, j *batchv1.Job, wanted batchv1.JobConditionType, done func(*batchv1.Job) bool) (*batchv1.Job, error) {
	finished, err := watchUntil(ctx, f, j, done)
	switch {
	case wait.Interrupted(err):
		return nil, fmt.Errorf("timed out waiting for the condition on jobs/%s; the Job has not finished. To see why, run: %s", j.Name, whyJob(j))
	case err != nil:
		return nil, err
	}
	switch _, c := job.StateOf(finished); c.Type {
	case wanted, job.ConditionBlocked:
		return finished, nil
	case batchv1.JobFailed:
		return nil, fmt.Errorf("job.batch/%s has failed: %s. For details, run: %s", j.Name, strings.TrimSuffix(c.Message, "."), whyJob(j))
	}
	return nil, fmt.Errorf("job.batch/%s is complete, so it will never fail", j.Name)
}

func watchUntil(ctx context.Context, f cmdutil.Factory, j *batchv1.Job, done func(*batchv1.Job) bool) (*batchv1.Job, error) {
	if manifest.IsJobFinished(j) {
		return j, nil
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	deleted := fmt.Errorf("job.batch/%s was deleted before its result could be read", j.Name)
	exists := func(store cache.Store) (bool, error) {
		if _, found, err := store.Get(&metav1.ObjectMeta{Namespace: j.Namespace, Name: j.Name}); err != nil || found {
			return false, err
		}
		return false, deleted
	}
	source := cache.NewListWatchFromClient(client.BatchV1().RESTClient(), "jobs", j.Namespace, fields.OneTermEqualSelector("metadata.name", j.Name))
	event, err := watchtools.UntilWithSync(ctx, source, &batchv1.Job{}, exists, func(e watch.Event) (bool, error) {
		now, ok := e.Object.(*batchv1.Job)
		switch {
		case ok && now.UID == j.UID && done(now):
			return true, nil
		case e.Type == watch.Deleted, ok && now.UID != j.UID:
			return false, deleted
		}
		return false, nil
	})
	if err != nil {
		return nil, err
	}
	return event.Object.(*batchv1.Job).DeepCopy(), nil
}

// warnAboutMissedHosts prints a warning if a Job is complete, but has not run on all its hosts.
func warnAboutMissedHosts(out io.Writer, j *batchv1.Job) {
	if _, c := job.StateOf(j); c.Reason == reasons.HostsMissed {
		fmt.Fprintf(cli.Escaping(out), "Warning: job.batch/%s %s. For details, run: %s\n", j.Name, c.Message, whyJob(j))
	}
}

func whyJob(j *batchv1.Job) string {
	return "picket why job/" + j.Name + report.NamespaceFlag(j.Namespace)
}

// adviseOnJob returns what a user should know after applying a Job, or "". waits is the value of --wait.
func adviseOnJob(j *batchv1.Job, waits bool) string {
	w := window.Of(j.Annotations).At(time.Now())
	switch state, _ := job.StateOf(j); {
	case manifest.IsJobFinished(j):
		return fmt.Sprintf("job.batch/%s has already finished (%s), and does not run again. To run it again, first run: picket delete job %s\n",
			j.Name, state, j.Name+report.NamespaceFlag(j.Namespace))
	case job.OptionsOf(j).Suspended:
		return fmt.Sprintf("job.batch/%s is suspended, so no host starts it\n", j.Name)
	case w.Closed:
		return fmt.Sprintf("job.batch/%s is waiting: %s\n", j.Name, w.Message)
	case waits:
		return ""
	}
	return fmt.Sprintf("To follow job.batch/%s, run: %s\n", j.Name, whyJob(j))
}

// awaitAppliedJob waits until a Job is complete or its window is closed, unless it is suspended. A timeout of zero means no limit.
func awaitAppliedJob(ctx context.Context, f cmdutil.Factory, errOut io.Writer, j *batchv1.Job, timeout time.Duration) error {
	if (job.OptionsOf(j).Suspended || window.Of(j.Annotations).At(time.Now()).Closed) && !manifest.IsJobFinished(j) {
		return nil
	}
	ctx, cancel := watchtools.ContextWithOptionalTimeout(ctx, timeout)
	defer cancel()
	j, err := awaitJobResult(ctx, f, j, batchv1.JobComplete, func(j *batchv1.Job) bool {
		_, c := job.StateOf(j) // the condition may be from before this write, which may have opened the window
		return manifest.IsJobFinished(j) || (c.Reason == reasons.WindowClosed && window.Of(j.Annotations).At(time.Now()).Closed)
	})
	if err != nil {
		return err
	}
	if !manifest.IsJobFinished(j) {
		fmt.Fprint(errOut, adviseOnJob(j, true))
	}
	warnAboutMissedHosts(errOut, j)
	return nil
}
