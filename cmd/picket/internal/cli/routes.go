package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/job"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/prune"
)

const PathBackup = "/picket.io/v1/backup"

// FetchBackup returns all stored objects, including Secrets.
func FetchBackup(ctx context.Context, f cmdutil.Factory) (file backup.File, err error) {
	client, err := f.RESTClient()
	if err != nil {
		return file, err
	}
	err = DecodeResponse(client.Get().AbsPath(PathBackup).Do(ctx), &file)
	return file, err
}

// DecodeResponse decodes a response that is not an API object.
func DecodeResponse(r rest.Result, into any) error {
	if err := r.Error(); err != nil { // Raw would drop the server's message
		return ExplainNotFound(err)
	}
	answer, err := r.Raw()
	if err == nil {
		err = json.Unmarshal(answer, into)
	}
	if err != nil {
		return fmt.Errorf("cannot read the response of the host: %w", err)
	}
	return nil
}

// ExplainNotFound explains the 404 of an agent that is too old to serve the request.
func ExplainNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return errors.New("picketd on this host is too old for this command: upgrade it, or connect to a host with a newer release")
	}
	return err
}

// FetchFleetInfo returns an empty result after an error: earlier releases lack the path, and the caller's other requests report the rest.
func FetchFleetInfo(ctx context.Context, f cmdutil.Factory) (info fleetinfo.Info) {
	client, err := f.RESTClient()
	if err != nil || DecodeResponse(client.Get().AbsPath(fleetinfo.Path).Do(ctx), &info) != nil {
		return fleetinfo.Info{}
	}
	return info
}

// ErrOlderAgent is returned if an agent does not serve pathNodes.
var ErrOlderAgent = errors.New("picketd is too old")

// OpenNodePart requests a part of pathNodes from a host's agent.
func OpenNodePart(ctx context.Context, request *rest.Request, node, part string) (io.ReadCloser, error) {
	if problems := rest.IsValidPathSegmentName(node); len(problems) > 0 {
		return nil, fmt.Errorf("%q is not a valid host name: it %s", node, problems[0])
	}
	body, err := request.AbsPath(pathNodes, node, part).Stream(ctx)
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && apierrors.IsNotFound(err) {
		if details := status.ErrStatus.Details; details == nil || details.Kind != "nodes" {
			return nil, fmt.Errorf("%w on %s or on the door that forwards the request (see picket get nodes): upgrade it, or run journalctl -u picketd on %[2]s", ErrOlderAgent, node)
		}
	}
	return body, err
}

// RequestPrune prunes. A dry run is a GET, which viewers may send too.
func RequestPrune(ctx context.Context, f cmdutil.Factory, r prune.Request) (*prune.Result, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	request := client.Post()
	if r.DryRun {
		request = client.Get()
	}
	response := request.AbsPath(prune.Path).
		Param(prune.ParamAllowEmpty, strconv.FormatBool(r.AllowEmpty)).Param(prune.ParamRescan, strconv.FormatBool(r.Rescan)).Do(ctx)
	if err := response.Error(); err != nil {
		return nil, err
	}
	result := &prune.Result{}
	return result, DecodeResponse(response, result)
}

// FetchLevel returns the fleet level; nil if the agent is of the first release, which has no levels.
func FetchLevel(ctx context.Context, f cmdutil.Factory) (*fleetlevel.Status, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	answer, err := client.Get().AbsPath("/apis/picket.io/v1/fleetlevel").DoRaw(ctx)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	status := &fleetlevel.Status{}
	if err == nil {
		err = json.Unmarshal(answer, status)
	}
	return status, err
}

// GetJoinInfo returns what a new join token must contain.
func GetJoinInfo(ctx context.Context, client *rest.RESTClient) (info join.Info, err error) {
	err = DecodeResponse(client.Get().AbsPath(join.PathInfo).Do(ctx), &info)
	return info, err
}

// RequestWhy returns the response unchanged, so that fields that a newer agent adds can be printed too. With omitWell, it lacks the hosts
// that need no attention.
func RequestWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, omitWell bool) ([]byte, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	request := client.Get().AbsPath("/apis/picket.io/v1/namespaces", name.Namespace, "daemonsets", name.Name, "why")
	if omitWell {
		request.Param("omit", "well")
	}
	result := request.Do(ctx)
	if err := result.Error(); err != nil {
		return nil, err
	}
	return result.Raw()
}

// FetchWhy returns the state of a DaemonSet on each host.
func FetchWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (*daemonset.Why, error) {
	return DecodeWhy(RequestWhy(ctx, f, name, false))
}

// DecodeWhy decodes the result of RequestWhy.
func DecodeWhy(answer []byte, err error) (*daemonset.Why, error) {
	if err != nil {
		return nil, err
	}
	var why daemonset.Why
	if err := json.Unmarshal(answer, &why); err != nil {
		return nil, fmt.Errorf("cannot read the response of the host: %w", err)
	}
	return &why, nil
}

// FetchJobReport returns the state of a Job on each of its hosts.
func FetchJobReport(ctx context.Context, client kubernetes.Interface, name types.NamespacedName) (*job.Report, error) {
	result := client.CoreV1().RESTClient().Get().AbsPath("/apis/picket.io/v1/namespaces", name.Namespace, "jobs", name.Name, "why").
		SetHeader("Accept", "application/json").Do(ctx)
	if err := result.Error(); err != nil { // NotFound usually refers to the Job, not to the agent's release
		return nil, err
	}
	r := &job.Report{}
	return r, DecodeResponse(result, r)
}
