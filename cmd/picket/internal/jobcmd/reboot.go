package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/text/typo"
)

// rebootTTL is how long the Job of picket reboot is kept after it has finished.
const rebootTTL = 24 * time.Hour

// rebootCommand is one run of picket reboot.
type rebootCommand struct {
	hosts                                 hostSelection
	ifRequired, yes, dryRun, wait, follow bool
	unattended                            bool
	parallel                              int32
	timeout, settle                       time.Duration
	before, after, window                 string
	output                                *genericclioptions.PrintFlags

	streams   genericiooptions.IOStreams
	factory   cmdutil.Factory
	conn      *cli.Connection
	client    kubernetes.Interface
	namespace string
	text      io.Writer // for the plan and the progress: standard output, unless -o uses it
}

// NewRebootCommand returns `picket reboot`.
func NewRebootCommand(f cmdutil.Factory, conn *cli.Connection, streams genericiooptions.IOStreams) *cobra.Command {
	c := &rebootCommand{streams: streams, factory: f, conn: conn, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "reboot (HOST... | -l SELECTOR | --all | --follow [job/NAME]) [--if-required] [--parallel=N] [--yes] [--dry-run]",
		DisableFlagsInUseLine: true,
		Short:                 "Reboot hosts one after another",
		Long: templates.LongDesc(`
			Reboot hosts one after another, in the order of their names.

			The command shows its plan and asks for confirmation. It then creates a Job, and follows it. The next host reboots when the
			previous host is back: its boot has finished, no systemd unit has newly failed, its daemons are available again, and it has
			stayed healthy for --settle. Two doors never reboot at the same time. If a host does not return within --timeout, or breaks
			soon after its turn, the Job fails and no further host reboots.

			A host waits for package managers and inhibitor locks before it goes down.

			The hosts run the Job by themselves, so it continues if this command ends. To stop it, delete the Job.

			The exit code is 1 if a host failed or was missed.`),
		Example: templates.Examples(`
			# Reboot the hosts on which an installed update requires it
			picket reboot --all --if-required

			# Reboot a rack, two hosts at a time, without a question
			picket reboot -l rack=a --parallel=2 --yes

			# Continue only when the replica on the rebooted host has caught up
			picket reboot -l role=db --after=/usr/local/bin/replica-is-current

			# Reboot only at night on weekends, however many weekends that takes
			picket reboot --all --window="Sat,Sun 01:00-05:00 Europe/Berlin" --wait=false

			# Follow a reboot that is in progress
			picket reboot --follow`),
		ValidArgsFunction: completion.ResourceNameCompletionFunc(f, "node"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.prepare(f, cmd, args); err != nil {
				return err
			}
			if c.follow {
				return c.followExisting(cmd.Context(), args)
			}
			if c.unattended {
				return c.runUnattended(cmd.Context())
			}
			return c.run(cmd.Context())
		},
	}
	c.addFlags(cmd)
	return cmd
}

func (c *rebootCommand) addFlags(cmd *cobra.Command) {
	c.hosts.addFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&c.ifRequired, "if-required", false, "If true, reboot only the hosts on which an installed update requires it.")
	flags.Int32Var(&c.parallel, "parallel", 1, "How many of the selected hosts may be down at a time, including hosts that are already down.")
	flags.DurationVar(&c.timeout, "timeout", job.DefaultRebootDeadline, "How long each host and its daemons may take to return.")
	flags.DurationVar(&c.settle, "settle", job.DefaultSettle, "How long each host must stay healthy after its reboot.")
	flags.StringVar(&c.before, "before", "", "A shell command that must succeed on each host before it reboots. It is repeated until it does.")
	flags.StringVar(&c.after, "after", "", "A shell command that must succeed on each host after the settle time. It is repeated until it does.")
	flags.StringVar(&c.window, "window", "", `The times at which hosts may begin to reboot, such as "Sat 22:00-04:00 UTC".`)
	flags.BoolVarP(&c.yes, "yes", "y", false, "If true, do not ask for confirmation.")
	flags.BoolVar(&c.unattended, "unattended", false,
		"For hourly timers: do not ask or wait, start a reboot only if one is needed, none is unfinished and the window is near, and refuse after a failure.")
	flags.BoolVar(&c.dryRun, "dry-run", false, "If true, only show the plan.")
	flags.BoolVar(&c.wait, "wait", true, "If false, exit as soon as the Job is created.")
	flags.BoolVar(&c.follow, "follow", false, "If true, start no reboot, and follow the given Job or the latest Job that reboots hosts.")
	cli.AddOutput(cmd, c.output)
	for _, other := range []string{"selector", "all", "if-required", "parallel", "timeout", "settle", "before", "after", "window", "unattended", "dry-run", "wait"} {
		cmd.MarkFlagsMutuallyExclusive("follow", other)
	}
}

// prepare checks the command line, and connects.
func (c *rebootCommand) prepare(f cmdutil.Factory, cmd *cobra.Command, args []string) (err error) {
	_, badSettle := job.ParseSettle(c.settle.String())
	_, badWindow := window.Parse(c.window)
	switch {
	case badWindow != nil && cmd.Flags().Changed("window"):
		return cmdutil.UsageErrorf(cmd, "--window %q: %v", c.window, typo.ExplainPasted(c.window, badWindow))
	case badSettle != nil:
		return cmdutil.UsageErrorf(cmd, "--settle %v", badSettle)
	case cmd.Flags().Changed("before") && c.before == "", cmd.Flags().Changed("after") && c.after == "": // an unset variable in a script
		return cmdutil.UsageErrorf(cmd, "--before and --after need a command; to reboot without a check, omit the flag")
	case c.parallel < 1:
		return cmdutil.UsageErrorf(cmd, "--parallel must be at least 1")
	case c.timeout < time.Second:
		return cmdutil.UsageErrorf(cmd, "--timeout must be at least 1s")
	case c.follow && (len(args) > 1 || (len(args) == 1 && jobArgument(args[0]) == "")):
		return cmdutil.UsageErrorf(cmd, "--follow accepts only one argument: job/NAME")
	case !c.follow:
		if err := c.hosts.parse(cmd, args); err != nil {
			return err
		}
	}
	c.text = cli.Escaping(c.streams.Out)
	if c.output.OutputFlagSpecified() {
		if _, err := c.output.ToPrinter(); err != nil { // before anything reboots
			return err
		}
		c.text = cli.Escaping(c.streams.ErrOut)
	}
	c.namespace, _, err = f.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return err
	}
	c.client, err = f.KubernetesClientSet()
	return err
}

// jobArgument returns the name in job/NAME, or in the output of -o name; "" for another argument.
func jobArgument(arg string) string {
	if kind, name, _ := strings.Cut(arg, "/"); slices.Contains([]string{"job", "jobs", "job.batch"}, kind) {
		return name
	}
	return ""
}

func (c *rebootCommand) run(ctx context.Context) error {
	j := c.newJob()
	plan, err := c.makePlan(ctx, j)
	if err != nil {
		return err
	}
	return c.start(ctx, j, plan)
}

// start shows the plan, and creates the Job if the user agrees.
func (c *rebootCommand) start(ctx context.Context, j *batchv1.Job, plan *rebootPlan) error {
	if err := errors.Join(plan.print(c.text), plan.obstacle()); err != nil {
		return err
	}
	if c.dryRun {
		return cli.PrintResult(c.output, j, c.streams.Out, func(out io.Writer) error {
			_, err := fmt.Fprintln(out, "Nothing was rebooted (dry run).")
			return err
		})
	}
	if err := c.confirm(ctx, plan); err != nil {
		return err
	}
	created, err := c.client.BatchV1().Jobs(c.namespace).Create(ctx, j, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	created.TypeMeta = j.TypeMeta
	fmt.Fprintf(c.text, "job.batch/%s created\n", created.Name)
	if !c.wait || plan.includes(plan.local) {
		fmt.Fprint(c.text, rebootHints(created))
	}
	if !c.wait {
		return cli.PrintResult(c.output, created, c.streams.Out, func(io.Writer) error { return nil })
	}
	return c.followJob(ctx, created)
}

func (c *rebootCommand) newJob() *batchv1.Job {
	when := job.RebootAlways
	if c.ifRequired {
		when = job.RebootIfRequired
	}
	j := &batchv1.Job{
		TypeMeta: metav1.TypeMeta{APIVersion: "batch/v1", Kind: "Job"},
		ObjectMeta: metav1.ObjectMeta{GenerateName: "reboot-", Namespace: c.namespace, Annotations: map[string]string{
			job.AnnotationRunOn: job.RunOnEveryHost, job.AnnotationReboot: when,
			protect.Deadline: strconv.FormatInt(int64(c.timeout/time.Second), 10),
		}},
		Spec: batchv1.JobSpec{
			Parallelism: &c.parallel, TTLSecondsAfterFinished: new(int32(rebootTTL / time.Second)),
			Template: corev1.PodTemplateSpec{Spec: corev1.PodSpec{
				Affinity: c.hosts.affinity(), Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			}},
		},
	}
	if c.settle != job.DefaultSettle {
		j.Annotations[job.AnnotationSettle] = c.settle.String()
	}
	for key, value := range map[string]string{job.AnnotationBefore: c.before, job.AnnotationAfter: c.after, window.Annotation: c.window} {
		if value != "" {
			j.Annotations[key] = value
		}
	}
	return j
}

// makePlan fails if the fleet would not accept the Job, so that the user is not asked in vain.
func (c *rebootCommand) makePlan(ctx context.Context, j *batchv1.Job) (*rebootPlan, error) {
	info, err := cli.RequestFleetInfo(ctx, c.client.Discovery().RESTClient()) // releases without it reject Jobs with advice that does not apply here
	if err != nil {
		return nil, err
	}
	if other, err := c.latestJob(ctx); err != nil {
		return nil, err
	} else if other != nil && !manifest.IsJobFinished(other) {
		return nil, fmt.Errorf("job/%s is already rebooting hosts, so no second reboot was started.\n%s", other.Name, strings.TrimSpace(rebootHints(other)))
	}
	selected, err := c.hosts.nodes(ctx, c.client)
	if err != nil {
		return nil, err
	}
	if _, err := c.client.BatchV1().Jobs(c.namespace).Create(ctx, j, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
		return nil, err
	}
	all, err := c.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	daemonSets, err := c.client.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	plan := newRebootPlan(selected, all.Items, job.OptionsOf(j), c.localHost(info))
	plan.addHalted(daemonSets.Items)
	for i := range daemonSets.Items {
		ds := &daemonSets.Items[i]
		hosts, err := cli.FetchMisscheduled(ctx, c.factory, ds)
		if err != nil {
			return nil, err
		}
		plan.addMisscheduled(ds, hosts)
	}
	plan.window = window.Of(j.Annotations).At(time.Now())
	return plan, nil
}

// latestJob returns the Job that reboots hosts now or, if all such Jobs have finished, the newest; nil if there is none.
func (c *rebootCommand) latestJob(ctx context.Context) (*batchv1.Job, error) {
	list, err := c.client.BatchV1().Jobs(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	jobs := slices.DeleteFunc(list.Items, func(j batchv1.Job) bool { return !job.OptionsOf(&j).Reboots() })
	slices.SortFunc(jobs, func(a, b batchv1.Job) int { return job.Compare(&a, &b) })
	for i := range jobs {
		if !manifest.IsJobFinished(&jobs[i]) || i == len(jobs)-1 {
			return &jobs[i], nil
		}
	}
	return nil, nil
}

// localHost returns the name that this machine probably has in the fleet. Only a note depends on it.
func (c *rebootCommand) localHost(info fleetinfo.Info) string {
	if c.conn.UsesSocket() {
		return info.Host
	}
	name, _ := os.Hostname()
	return strings.ToLower(name)
}

// confirm asks the user. The default is no, and the answer covers only the hosts of the plan.
func (c *rebootCommand) confirm(ctx context.Context, plan *rebootPlan) error {
	if c.yes {
		return nil
	}
	if !cli.IsInteractive(c.streams) {
		return errors.New("nothing was rebooted: there is no terminal to ask for confirmation; to reboot without a question, add --yes")
	}
	if !cli.AskYesNo(c.streams, "Continue?") {
		return errors.New("nothing was rebooted: the reboot was not confirmed")
	}
	selected, err := c.hosts.nodes(ctx, c.client)
	if i := slices.IndexFunc(selected, func(n corev1.Node) bool { return !plan.includes(n.Name) }); i >= 0 {
		return fmt.Errorf("nothing was rebooted: the selection now also includes %s. Run the command again", selected[i].Name)
	}
	if err == nil && len(selected) < len(plan.hosts) {
		return errors.New("nothing was rebooted: the selection no longer includes all hosts of the plan. Run the command again")
	}
	return err
}

// jobTarget returns the arguments that name a Job in a command.
func jobTarget(j *batchv1.Job) string { return "job/" + j.Name + report.NamespaceFlag(j.Namespace) }

func rebootHints(j *batchv1.Job) string {
	return fmt.Sprintf("To follow the Job:                  picket reboot --follow %s\nTo stop it before the next reboot:  picket delete %[1]s\n", jobTarget(j))
}
