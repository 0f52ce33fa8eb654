package cli

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// This file has the flag --host, and the requests about one daemon on one host.

// AddHostFlag adds --host, with completion.
func AddHostFlag(cmd *cobra.Command, f cmdutil.Factory, usage string) {
	cmd.Flags().String("host", "", usage)
	_ = cmd.RegisterFlagCompletionFunc("host", CompleteNodeNames(f)) // fails only for an unknown flag
}

// HostFlag returns the value of --host; "" if it is not set. An unset variable in a script must not select another host.
func HostFlag(cmd *cobra.Command) (string, error) {
	host := cmdutil.GetFlagString(cmd, "host")
	if host == "" && cmd.Flags().Changed("host") {
		return "", cmdutil.UsageErrorf(cmd, "--host is empty")
	}
	if name, ok := NodeArgument([]string{host}); ok && name != "" {
		host = name
	}
	if problems := rest.IsValidPathSegmentName(host); len(problems) > 0 {
		return "", cmdutil.UsageErrorf(cmd, "--host=%s is not the name of a host: it %s", host, problems[0])
	}
	return host, nil
}

// IsUnknownHost reports whether an error says that the fleet has no such host.
func IsUnknownHost(err error) bool {
	missing, isNotFound := missingObject(err)
	return isNotFound && missing.Kind == "nodes"
}

// missingObject returns what a NotFound error is about. That is zero for an unknown path.
func missingObject(err error) (missing metav1.StatusDetails, isNotFound bool) {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(err) {
		return missing, false
	}
	return ptr.Deref(status.ErrStatus.Details, missing), true
}

// ErrOldRelease means that a host lacks the routes for single daemons.
var ErrOldRelease = errors.New("this needs a later release of picketd than 1.4.0, on the daemon's host and on the door: upgrade them")

// markOldRelease replaces the error of an agent that does not know a path.
func markOldRelease(err error) error {
	missing, isNotFound := missingObject(err)
	if isNotFound && missing.Name == "" {
		return ErrOldRelease
	}
	return err
}

// FetchDaemon returns the state and the exits of a daemon on a host.
func FetchDaemon(ctx context.Context, client rest.Interface, name types.NamespacedName, host string) (*whyinfo.Daemon, error) {
	d := &whyinfo.Daemon{}
	response := client.Get().AbsPath(route.Daemon.Path(host, name.Namespace, name.Name)).SetHeader("Accept", "application/json").MaxRetries(0).Do(ctx)
	return d, markOldRelease(decodeResponse(response, d))
}

// OpenExitLogs returns the logs of a daemon's ended containers on a host.
func OpenExitLogs(ctx context.Context, client rest.Interface, name types.NamespacedName, host string, o *corev1.PodLogOptions) (io.ReadCloser, error) {
	request := client.Get().AbsPath(route.DaemonExitLogs.Path(host, name.Namespace, name.Name))
	log, err := request.SpecificallyVersionedParams(o, scheme.ParameterCodec, corev1.SchemeGroupVersion).Stream(ctx)
	return log, markOldRelease(err)
}

// ActOnDaemon stops, starts or restarts a daemon on a host. With the host "", it stops or starts the daemon on all hosts.
func ActOnDaemon(ctx context.Context, client rest.Interface, name types.NamespacedName, host string, action stopped.Action) (status metav1.Status, err error) {
	path := route.DaemonAction.Path(host, name.Namespace, name.Name, string(action))
	switch {
	case host != "":
	case action == stopped.ActionStop:
		path = route.DaemonSetStop.Path(name.Namespace, name.Name)
	default:
		path = route.DaemonSetStart.Path(name.Namespace, name.Name)
	}
	err = decodeResponse(client.Post().AbsPath(path).SetHeader("Accept", "application/json").MaxRetries(0).Do(ctx), &status)
	return status, markOldRelease(err)
}
