// Package hostcmd has what concerns one daemon on one host: the commands stop, start and restart, and the meaning of ds/NAME and --host in
// kubectl's commands for pods.
package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/podutils"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
)

// defaultPodWait is the podWait of cp, which lacks the flag. It is the default of exec.
const defaultPodWait = time.Minute

// pollInterval is the time between two looks at a pod that is about to start or to stop.
const pollInterval = 50 * time.Millisecond

// finder chooses the host and the pod that ds/NAME means.
type finder struct {
	factory cmdutil.Factory
	conn    *cli.Connection
	notices io.Writer
}

// target is a DaemonSet or a Job on one host.
type target struct {
	types.NamespacedName
	kind string // cli.TypeDaemonSet or cli.TypeJob
	host string // "" if the user has named none, and the command does not run on a host
}

// parse returns the target that an argument names. ok is false if kubectl should resolve the argument, as for a pod's name.
func (f finder) parse(cmd *cobra.Command, argument string) (t target, ok bool, err error) {
	t.host, err = cli.HostFlag(cmd)
	if err != nil {
		return t, false, err
	}
	alias, name, _ := strings.Cut(argument, "/")
	t.kind = cli.WorkloadTypes[alias]
	t.Name = name
	isWorkload := t.kind != "" && name != ""
	isJobOnAnyHost := t.kind == cli.TypeJob && t.host == ""

	switch {
	case !isWorkload && t.host != "":
		return t, false, cmdutil.UsageErrorf(cmd, "--host needs ds/NAME or job/NAME, not %q", argument)
	case !isWorkload, isJobOnAnyHost:
		return t, false, nil
	}

	t.Namespace, _, err = f.factory.ToRawKubeConfigLoader().Namespace()
	if err == nil && t.host == "" {
		t.host, err = f.thisHost(cmd.Context())
	}
	return t, err == nil, err
}

// thisHost returns the host on which the command runs; "" if it connects over the network.
func (f finder) thisHost(ctx context.Context) (string, error) {
	if !f.conn.UsesSocket() {
		return "", nil
	}
	client, err := f.factory.RESTClient()
	if err != nil {
		return "", err
	}
	info, err := cli.RequestFleetInfo(ctx, client)
	return info.Host, err
}

// resolve returns the pod that an argument such as ds/web means; nil if kubectl should resolve the argument.
func (f finder) resolve(cmd *cobra.Command, argument string) (*corev1.Pod, error) {
	t, ok, err := f.parse(cmd, argument)
	if !ok {
		return nil, err
	}
	return f.findPod(cmd, t)
}

// podWait returns how long a command waits for the pod of a host that should have one, as just after an apply.
func podWait(cmd *cobra.Command) (time.Duration, error) {
	if cmd.Flags().Lookup("pod-running-timeout") == nil {
		return defaultPodWait, nil
	}
	return cmdutil.GetPodRunningTimeoutFlag(cmd)
}

// findPod returns the pod of a target. If the target has no host, it chooses one and says so.
func (f finder) findPod(cmd *cobra.Command, t target) (*corev1.Pod, error) {
	ctx := cmd.Context()
	wait, err := podWait(cmd)
	if err != nil {
		return nil, err
	}
	client, err := f.factory.KubernetesClientSet()
	if err != nil {
		return nil, err
	}

	for deadline := time.Now().Add(wait); ; time.Sleep(pollInterval) {
		pod, err := f.lookUp(ctx, client, t)
		if pod != nil || err != nil {
			return pod, err
		}
		isExpected, err := f.explainAbsence(ctx, t)
		if !isExpected || time.Now().After(deadline) {
			return nil, err
		}
	}
}

// lookUp returns nil if the target has no pod at the moment.
func (f finder) lookUp(ctx context.Context, client kubernetes.Interface, t target) (*corev1.Pod, error) {
	host := t.host
	if host == "" {
		why, err := cli.FetchWhy(ctx, f.factory, t.NamespacedName)
		if err != nil {
			return nil, err
		}
		host = bestHost(why)
		if host == "" {
			return nil, nil
		}
	}

	onHost := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", host).String()}
	list, err := client.CoreV1().Pods(t.Namespace).List(ctx, onHost)
	if err != nil {
		return nil, err
	}
	var best *corev1.Pod
	for i := range list.Items {
		if pod := &list.Items[i]; t.owns(pod) && (best == nil || isBetter(pod, best)) {
			best = pod
		}
	}
	if best != nil && !podutils.IsPodReady(best) && isUnreachable(ctx, client, host) {
		return nil, fmt.Errorf("%s is unreachable. Try again when picket get nodes shows it as Ready. If it is up, run the command on %[1]s itself", host)
	}
	if best != nil && t.host == "" {
		fmt.Fprintf(f.notices, "Using the pod on %s. To choose another host, add --host.\n", host)
	}
	return best, nil
}

// isUnreachable reports whether the fleet has lost contact with a host. The command's own request reports an error of this one.
func isUnreachable(ctx context.Context, client kubernetes.Interface, host string) bool {
	node, err := client.CoreV1().Nodes().Get(ctx, host, metav1.GetOptions{})
	if err != nil {
		return false
	}
	reason := statusof.Node(node, corev1.NodeReady).Reason
	return reason == reasons.NodeStatusUnknown || reason == reasons.NodeDown
}

func (t target) owns(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Name == t.Name && strings.EqualFold(owner.Kind, t.kind)
}

// isBetter chooses between the pods of one host during an update: the pod that stays, and then the pod that works.
func isBetter(a, b *corev1.Pod) bool {
	if stays := a.DeletionTimestamp == nil; stays != (b.DeletionTimestamp == nil) {
		return stays
	}
	return podutils.IsPodReady(a) && !podutils.IsPodReady(b)
}

// bestHost returns a host with a pod, if possible with an available pod of the current revision; "" if no host has a pod.
func bestHost(why *whyinfo.Why) string {
	return firstHost(why,
		func(h whyinfo.Host) bool { return h.State == reasons.Available && h.Current },
		func(h whyinfo.Host) bool { return h.State == reasons.Available },
		func(h whyinfo.Host) bool { return h.Pod != "" && h.State != reasons.Silent },
		func(h whyinfo.Host) bool { return h.Pod != "" },
	)
}

// firstHost returns a host that meets the earliest possible of the conditions, or "".
func firstHost(why *whyinfo.Why, conditions ...func(whyinfo.Host) bool) string {
	for _, fits := range conditions {
		if i := slices.IndexFunc(why.Hosts, fits); i >= 0 {
			return why.Hosts[i].Host
		}
	}
	return ""
}

// explainAbsence returns why a target has no pod, and whether it is about to get one.
func (f finder) explainAbsence(ctx context.Context, t target) (isExpected bool, err error) {
	if t.kind == cli.TypeJob {
		return false, fmt.Errorf("%s has no pod of Job %s. To list its hosts, run: picket why job/%s%s", t.host, t.Name, t.Name, report.NamespaceFlag(t.Namespace))
	}
	why, err := cli.FetchWhy(ctx, f.factory, t.NamespacedName)
	if err != nil {
		return false, err
	}

	getsPod := func(h whyinfo.Host) bool {
		isWithheld := h.Reason == reasons.Wave || h.Reason == reasons.FirstPod
		return h.Placed && h.State != reasons.Silent && !isWithheld
	}
	if t.host == "" {
		return slices.ContainsFunc(why.Hosts, getsPod), fmt.Errorf("no host has a pod of DaemonSet %s: %s", t.Name, why.Rollout.Message)
	}

	i := slices.IndexFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Host == t.host })
	if i < 0 {
		return false, errUnknownHost(t.host)
	}
	return getsPod(why.Hosts[i]), t.errNoPod(why, why.Hosts[i])
}

func errUnknownHost(host string) error {
	return fmt.Errorf("the fleet has no host %q. To list the hosts, run: picket get nodes", host)
}

// errNoPod says why a host has no pod, and names the hosts that have one.
func (t target) errNoPod(why *whyinfo.Why, h whyinfo.Host) error {
	cause := cmp.Or(h.Message, h.State)
	if !h.Placed {
		cause = h.By
	}
	text := fmt.Sprintf("%s has no pod of DaemonSet %s: %s", t.host, t.Name, cause)
	if h.Stop != nil {
		daemon := "ds/" + t.Name + report.NamespaceFlag(t.Namespace) + " --host " + t.host
		text += "\nTo start it, run: picket start " + daemon + "\nTo read its last lines, run: picket logs " + daemon + " --previous"
	}

	var others []string
	for _, other := range why.Hosts {
		if other.Pod != "" && other.Host != t.host {
			others = append(others, other.Host)
		}
	}
	slices.Sort(others)
	if len(others) > 0 {
		text += fmt.Sprintf("\nIt runs on %s. To choose one, add --host %s", daemonset.Named(others), others[0])
	}
	return errors.New(cli.EscapeControls(text))
}
