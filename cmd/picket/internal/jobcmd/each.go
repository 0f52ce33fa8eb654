// Package jobcmd has the commands that create and follow a Job: each and reboot.
package jobcmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/spec/protect"
)

const (
	// defaultEachParallel lets a small fleet run a command at once, and keeps a large one from overloading a server that the command uses.
	defaultEachParallel = 50
	// maxEachJobs is the number of Job names of each door. The names are reused, because the fleet remembers every deleted name.
	maxEachJobs = 100
	// eachDeadlineSlack lets the client read the output of a command that has timed out before the hosts stop the command.
	eachDeadlineSlack = 10 * time.Second
	// eachTTLSeconds removes the Job of a client that was killed.
	eachTTLSeconds = 600
	// eachRequestTimeout bounds each request.
	eachRequestTimeout = 20 * time.Second
)

// eachOptions are the arguments of picket each.
type eachOptions struct {
	hosts      hostSelection
	command    []string
	image      string
	parallel   int32
	timeout    time.Duration
	limitBytes int64
	output     *genericclioptions.PrintFlags
}

// NewEachCommand returns `picket each`.
func NewEachCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	o := &eachOptions{output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "each (HOST... | -l SELECTOR | --all) [flags] -- COMMAND [ARG...]",
		DisableFlagsInUseLine: true,
		Short:                 "Run a command once on each host",
		Long:                  templates.LongDesc(eachHelp),
		Example:               templates.Examples(eachExamples),
		ValidArgsFunction:     cli.CompleteNodeNames(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.parse(cmd, args); err != nil {
				return err
			}
			result, err := o.run(cmd.Context(), f, streams.ErrOut)
			if result == nil {
				return err
			}
			if printErr := cli.PrintResult(o.output, result, streams.Out, result.print); err == nil {
				err = printErr
			}
			if err == nil && !result.isComplete() {
				err = cmdutil.ErrExit
			}
			return err
		},
	}
	cmd.SetFlagErrorFunc(explainEachFlagError)
	o.hosts.addFlags(cmd)
	cmd.Flags().StringVar(&o.image, "image", "", "Run the command in this image, with the host's file system at /host, instead of on the host itself.")
	cmd.Flags().Int32Var(&o.parallel, "parallel", defaultEachParallel, "The maximum number of hosts that run the command at the same time.")
	cmd.Flags().DurationVar(&o.timeout, "timeout", time.Hour, "The time limit for all hosts together. Commands that still run then are stopped.")
	cmd.Flags().Int64Var(&o.limitBytes, "limit-bytes", 64<<10, "The maximum number of bytes of each host's output to show.")
	cli.AddOutput(cmd, o.output)
	return cmd
}

func explainEachFlagError(cmd *cobra.Command, err error) error {
	if _, unknown := errors.AsType[*pflag.NotExistError](err); unknown {
		return cmdutil.UsageErrorf(cmd, "%v; if it is a flag of your command, put -- before the command, as in: picket each --all -- uname -r", err)
	}
	return cmd.Parent().FlagErrorFunc()(cmd, err)
}

const eachHelp = `
	Run a command once on each selected host, and print its output and exit code. Hosts with the same result are grouped.

	The command runs as root on the host itself, regardless of taints, and needs no image. It has no input and no shell. A failure on
	one host does not stop the other hosts. No host runs the command twice, not even after a crash.

	The exit code is 1 if the command failed on a host, if a host was missed, or if an output could not be read. Ctrl-C stops the
	command on all hosts.

	This requires the admin role and a connection to a door. Do not pass or print secrets. The audit log records the command. While it
	runs, viewers and pods that may read pods and logs, such as those with the role view, can read the command and its output. Log shippers
	that read /var/log/pods collect the output.`

const eachExamples = `
	# Show the kernel version of each host in a rack
	picket each -l rack=a -- uname -r

	# Use a shell for pipes and variables
	picket each host-01 host-02 -- sh -c 'df -h / | tail -1'

	# Restart a service on one host at a time
	picket each --all --parallel=1 -- systemctl restart chrony

	# Use a program from an image
	picket each --all --image=busybox -- ls /host/var/log

	# List the hosts on which a file is missing
	picket each --all -o jsonpath='{.hosts[?(@.exitCode==1)].node}' -- test -e /etc/motd`

func (o *eachOptions) parse(cmd *cobra.Command, args []string) error {
	dash := cmd.ArgsLenAtDash()
	switch {
	case dash < 0 || dash == len(args) || args[dash] == "":
		return cmdutil.UsageErrorf(cmd, "a command is required after --, as in: picket each --all -- uname -r")
	case o.parallel < 1:
		return cmdutil.UsageErrorf(cmd, "--parallel must be at least 1")
	case o.timeout <= 0:
		return cmdutil.UsageErrorf(cmd, "--timeout must be positive")
	case o.limitBytes < 1 || o.limitBytes > math.MaxInt32:
		return cmdutil.UsageErrorf(cmd, "--limit-bytes must be between 1 and %d", math.MaxInt32)
	case cmd.Flags().Changed("image") && o.image == "": // an unset variable in a script must not move the command to the host
		return cmdutil.UsageErrorf(cmd, "--image is empty; to run the command on the host itself, omit the flag")
	}
	if o.output.OutputFlagSpecified() {
		if _, err := o.output.ToPrinter(); err != nil { // before anything runs
			return err
		}
	}
	o.command = args[dash:]
	return o.hosts.parse(cmd, args[:dash])
}

// run returns nil if no Job was created. Otherwise it returns what is known, possibly together with an error.
func (o *eachOptions) run(ctx context.Context, f cmdutil.Factory, errOut io.Writer) (*eachResult, error) {
	client, err := newEachClient(f)
	if err != nil {
		return nil, err
	}
	nodes, err := o.hosts.nodes(ctx, client)
	if err != nil {
		return nil, err
	}
	j := o.newJob()
	j.Namespace, _, err = f.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	door := cli.FetchFleetInfo(ctx, f).Host
	interruptible, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(interruptible, stop) // a second signal ends the process
	j, err = createEachJob(ctx, client, j, door)
	if err != nil {
		return nil, err
	}
	follower := newEachFollower(jobClient{client, j}, o.limitBytes, newEachProgress(errOut))
	result, err := follower.follow(interruptible, o.timeout)
	result.addUnlisted(nodes)
	result.Command = o.command
	if deleteErr := (jobClient{client, j}).delete(ctx); deleteErr != nil {
		fmt.Fprintf(cli.Escaping(errOut), "Warning: cannot delete the Job: %v\nHosts may still run the command until --timeout has passed. Run: picket delete job %s -n %s\n",
			deleteErr, j.Name, j.Namespace)
	}
	return result, err
}

func newEachClient(f cmdutil.Factory) (*kubernetes.Clientset, error) {
	config, err := f.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.WarningHandler = rest.NoWarnings{} // they concern a manifest that the user did not write
	config.WarningHandlerWithContext = nil
	return kubernetes.NewForConfig(config)
}

func (o *eachOptions) newJob() *batchv1.Job {
	c := corev1.Container{Name: "command", Image: poddefaults.HostImage, SecurityContext: &corev1.SecurityContext{Privileged: new(true)}}
	for _, word := range o.command {
		c.Command = append(c.Command, strings.ReplaceAll(word, "$", "$$")) // a host expands $(NAME) and $$ in a container's command
	}
	spec := corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever, HostNetwork: true, HostPID: true, HostIPC: true, DNSPolicy: corev1.DNSDefault,
		Affinity: o.hosts.affinity(), Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		AutomountServiceAccountToken: new(false), EnableServiceLinks: new(false), TerminationGracePeriodSeconds: ptr.To[int64](10),
		// The pod is not evicted from a host that is short of disk space.
		PriorityClassName: "system-cluster-critical",
	}
	if o.image != "" && o.image != poddefaults.HostImage {
		c.Image, c.VolumeMounts = o.image, []corev1.VolumeMount{{Name: "host", MountPath: "/host"}}
		spec.Volumes = []corev1.Volume{{Name: "host", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/"}}}}
	}
	spec.Containers = []corev1.Container{c}
	deadline := min(math.Ceil(o.timeout.Seconds())+eachDeadlineSlack.Seconds(), math.MaxInt32)
	return &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{
			Labels:      map[string]string{report.LabelManagedBy: report.ManagedByEach},
			Annotations: map[string]string{job.AnnotationRunOn: job.RunOnEveryHost, protect.OnFailure: job.OnFailureContinue},
		},
		Spec: batchv1.JobSpec{
			Parallelism: &o.parallel, BackoffLimit: ptr.To[int32](0), Template: corev1.PodTemplateSpec{Spec: spec},
			ActiveDeadlineSeconds: new(int64(deadline)), TTLSecondsAfterFinished: ptr.To[int32](eachTTLSeconds),
		},
	}
}

// createEachJob creates the Job under the first free name of the door. No two doors use the same name, so their Jobs never conflict.
func createEachJob(ctx context.Context, client kubernetes.Interface, j *batchv1.Job, door string) (*batchv1.Job, error) {
	if door == "" {
		return nil, errors.New("cannot get the name of the host that picket is connected to; see picket status")
	}
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	hash := sha256.Sum256([]byte(door))
	for i := range maxEachJobs {
		j.Name = fmt.Sprintf("each-%x-%d", hash[:5], i)
		created, err := client.BatchV1().Jobs(j.Namespace).Create(ctx, j, metav1.CreateOptions{FieldManager: "picket-each"})
		_, isResponse := errors.AsType[*apierrors.StatusError](err)
		switch {
		case err == nil:
			return created, nil
		case apierrors.IsAlreadyExists(err):
		case isResponse:
			return nil, fmt.Errorf("cannot run the command: %v", err) // %w would make kubectl print only the cause
		default:
			return nil, fmt.Errorf("cannot create the Job: %w; the command may run nevertheless. Run: picket why job/%s -n %s", err, j.Name, j.Namespace)
		}
	}
	return nil, fmt.Errorf("cannot run the command: %s already has %d Jobs of picket each. Run: picket get jobs -n %s", door, maxEachJobs, j.Namespace)
}
