package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// This file has the requests for picket's own routes.

// FetchBackup returns all stored objects, including Secrets.
func FetchBackup(ctx context.Context, f cmdutil.Factory) (file backup.File, err error) {
	client, err := f.RESTClient()
	if err != nil {
		return file, err
	}
	err = decodeResponse(client.Get().AbsPath(route.Backup).Do(ctx), &file)
	return file, err
}

// Restore writes objects of a backup in one transaction. The agent sets o.Author.
func Restore(ctx context.Context, client *rest.RESTClient, objects []backup.Object, o backup.Options) (results []backup.Result, err error) {
	body, err := json.Marshal(objects)
	if err != nil {
		return nil, err
	}
	request := client.Post().AbsPath(route.Backup).SetHeader("Content-Type", "application/json").Body(body)
	if o.Replace {
		request.Param("replace", "true")
	}
	if o.IgnoreQuota {
		request.Param("ignoreQuota", "true")
	}
	if o.DryRun {
		request.Param("dryRun", metav1.DryRunAll)
	}
	err = decodeResponse(request.Do(ctx), &results)
	return results, err
}

// FetchFleetInfo returns an empty result after an error, which the caller's other requests report.
func FetchFleetInfo(ctx context.Context, f cmdutil.Factory) (info fleetinfo.Info) {
	client, err := f.RESTClient()
	if err == nil {
		info, err = RequestFleetInfo(ctx, client)
	}
	if err != nil {
		return fleetinfo.Info{}
	}
	return info
}

// RequestFleetInfo returns the name and the doors of the fleet.
func RequestFleetInfo(ctx context.Context, client rest.Interface) (info fleetinfo.Info, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Fleet).Do(ctx), &info)
	return info, err
}

// OpenNodePart requests a part, such as "log", from a host's agent.
func OpenNodePart(ctx context.Context, request *rest.Request, node, part string) (io.ReadCloser, error) {
	if problems := rest.IsValidPathSegmentName(node); len(problems) > 0 {
		return nil, fmt.Errorf("%q is not a valid host name: it %s", node, problems[0])
	}
	return request.AbsPath(route.NodePart.Path(node, part)).Stream(ctx)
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
	response := request.AbsPath(route.Prune).
		Param(prune.ParamAllowEmpty, strconv.FormatBool(r.AllowEmpty)).Param(prune.ParamRescan, strconv.FormatBool(r.Rescan)).Do(ctx)
	result := &prune.Result{}
	return result, decodeResponse(response, result)
}

// FetchHistory returns the changes of all DaemonSets.
func FetchHistory(ctx context.Context, f cmdutil.Factory) (list history.List, err error) {
	client, err := f.RESTClient()
	if err != nil {
		return list, err
	}
	err = decodeResponse(client.Get().AbsPath(route.History).Do(ctx), &list)
	return list, err
}

// FetchLevel returns the fleet level.
func FetchLevel(ctx context.Context, f cmdutil.Factory) (*fleetlevel.Status, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	status := &fleetlevel.Status{}
	return status, decodeResponse(client.Get().AbsPath(route.FleetLevel).Do(ctx), status)
}

// GetJoinInfo returns what a new join token must contain.
func GetJoinInfo(ctx context.Context, client *rest.RESTClient) (info join.Info, err error) {
	err = decodeResponse(client.Get().AbsPath(route.JoinInfo).Do(ctx), &info)
	return info, err
}

// RequestWhy returns the response unchanged, so that fields that a newer agent adds can be printed too. With omitWell, it lacks the hosts
// that need no attention.
func RequestWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, omitWell bool) ([]byte, error) {
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	request := client.Get().AbsPath(route.DaemonSetWhy.Path(name.Namespace, name.Name))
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
func FetchWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (*whyinfo.Why, error) {
	return DecodeWhy(RequestWhy(ctx, f, name, false))
}

// FetchTurn returns how long the hosts have needed to replace the pod of a DaemonSet; 0 if that is unknown, as for a new DaemonSet.
func FetchTurn(ctx context.Context, client rest.Interface, ds *appsv1.DaemonSet) time.Duration {
	var why whyinfo.Why
	request := client.Get().AbsPath(route.DaemonSetWhy.Path(ds.Namespace, ds.Name)).Param("omit", "well")
	if err := decodeResponse(request.SetHeader("Accept", "application/json").Do(ctx), &why); err != nil {
		return 0 // the estimate then says that it lacks the time
	}
	return why.Rollout.Turn()
}

// FetchMisscheduled returns the hosts that keep a pod of a DaemonSet that no longer selects them. Most DaemonSets need no request.
func FetchMisscheduled(ctx context.Context, f cmdutil.Factory, ds *appsv1.DaemonSet) ([]whyinfo.Host, error) {
	if !report.HasMisscheduled(ds) {
		return nil, nil
	}
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	switch why, err := DecodeWhy(RequestWhy(ctx, f, name, true)); {
	case apierrors.IsNotFound(err): // the DaemonSet was deleted meanwhile
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("cannot find the pods of DaemonSet %s on tainted hosts: %w", name, err)
	default:
		return report.MisscheduledHosts(why), nil
	}
}

// DecodeWhy decodes the result of RequestWhy.
func DecodeWhy(answer []byte, err error) (*whyinfo.Why, error) {
	if err != nil {
		return nil, err
	}
	var why whyinfo.Why
	if err := json.Unmarshal(answer, &why); err != nil {
		return nil, fmt.Errorf("cannot read the response of the host: %w", err)
	}
	return &why, nil
}

// DescribeFailureLog is report.DescribeFailureLog with the user's connection.
func DescribeFailureLog(ctx context.Context, f cmdutil.Factory, why *whyinfo.Why) string {
	return report.DescribeFailureLog(ctx, why, pathGetter(f))
}

// FetchComparisons is report.FetchComparisons with the rights of the user.
func FetchComparisons(ctx context.Context, f cmdutil.Factory, why *whyinfo.Why) (list []report.Comparison, omitted int) {
	return report.FetchComparisons(ctx, why, pathGetter(f))
}

func pathGetter(f cmdutil.Factory) func(context.Context, string) ([]byte, error) {
	return func(ctx context.Context, path string) ([]byte, error) {
		client, err := f.RESTClient()
		if err != nil {
			return nil, err
		}
		return readStream(ctx, client.Get().AbsPath(path).MaxRetries(0))
	}
}

// RunWaveCheck returns the results of a query for the current pods of a DaemonSet.
func RunWaveCheck(ctx context.Context, client rest.Interface, name types.NamespacedName, query string) (round wavecheck.Round, err error) {
	err = decodeResponse(client.Get().AbsPath(route.DaemonSetCheck.Path(name.Namespace, name.Name)).Param("query", query).Do(ctx), &round)
	return round, err
}

// FetchPushed asks the host whether the tags of a DaemonSet were pushed again.
func FetchPushed(ctx context.Context, client rest.Interface, name types.NamespacedName) (pushed whyinfo.PushedTags, err error) {
	err = decodeResponse(client.Get().AbsPath(route.DaemonSetPushed.Path(name.Namespace, name.Name)).Do(ctx), &pushed)
	return pushed, err
}

// FetchJobReport returns the state of a Job on each of its hosts.
func FetchJobReport(ctx context.Context, client kubernetes.Interface, name types.NamespacedName) (*job.Report, error) {
	result := client.CoreV1().RESTClient().Get().AbsPath(route.JobWhy.Path(name.Namespace, name.Name)).
		SetHeader("Accept", "application/json").Do(ctx)
	if err := result.Error(); err != nil { // NotFound usually refers to the Job, not to the agent's release
		return nil, err
	}
	r := &job.Report{}
	return r, decodeResponse(result, r)
}

// Promote ends the open wave, or all waves but the last, and returns the agent's message. kind is TypeDaemonSet or TypeJob. A generation
// other than 0 is a precondition.
func Promote(ctx context.Context, client rest.Interface, kind string, name types.NamespacedName, all bool, generation int64) (string, error) {
	pattern := route.DaemonSetPromote
	if kind == TypeJob {
		pattern = route.JobPromote
	}
	request := client.Post().AbsPath(pattern.Path(name.Namespace, name.Name))
	if all {
		request.Param("all", "true")
	}
	if generation != 0 {
		request.Param("generation", strconv.FormatInt(generation, 10))
	}
	result := request.Do(ctx)
	if err := result.Error(); err != nil { // NotFound usually refers to the object, not to the agent's release
		return "", err
	}
	var status metav1.Status
	err := decodeResponse(result, &status)
	return status.Message, err
}

// Leave removes the connected host from the fleet, and prints the agent's message.
func Leave(ctx context.Context, client rest.Interface, dryRun bool, out io.Writer) error {
	request := client.Post().AbsPath(route.Leave)
	if dryRun {
		request.Param("dryRun", metav1.DryRunAll)
	}
	return printStatusMessage(request.Do(ctx), out)
}

// Admit lets a deleted host rejoin, and prints the agent's message.
func Admit(ctx context.Context, client rest.Interface, node string, out io.Writer) error {
	return printStatusMessage(client.Post().AbsPath(route.Admit.Path(node)).Do(ctx), out)
}

// RaiseLevel raises the fleet level, and prints the agent's message.
func RaiseLevel(ctx context.Context, client rest.Interface, out io.Writer) error {
	return printStatusMessage(client.Post().AbsPath(route.Raise).Do(ctx), out)
}

// refusal is an error with which the agent has answered. The host is unchanged.
type refusal struct{ error }

// IsRefusal reports whether an error of FetchMembership or EnterFleet is the response of the agent.
func IsRefusal(err error) bool { return errors.As(err, new(refusal)) }

func decodeMembership(r rest.Result) (m join.Membership, err error) {
	if status := apierrors.APIStatus(nil); errors.As(r.Error(), &status) && !apierrors.IsTimeout(r.Error()) {
		return m, refusal{r.Error()}
	}
	err = decodeResponse(r, &m)
	return m, err
}

// FetchMembership returns whether the local host belongs to a fleet. It does not retry.
func FetchMembership(ctx context.Context, client rest.Interface) (join.Membership, error) {
	return decodeMembership(client.Get().AbsPath(route.Membership).MaxRetries(0).Do(ctx))
}

// EnterFleet makes the local host create or join a fleet.
func EnterFleet(ctx context.Context, client rest.Interface, r join.MembershipRequest) (join.Membership, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return join.Membership{}, err
	}
	return decodeMembership(client.Post().AbsPath(route.Membership).SetHeader("Content-Type", "application/json").Body(body).Do(ctx))
}

// Revocations lists the revoked certificates of users.
type Revocations struct {
	metav1.TypeMeta `json:",inline"`
	Items           []pki.Revocation `json:"items"`
}

// FetchRevocations returns all revocations.
func FetchRevocations(ctx context.Context, client rest.Interface) (list Revocations, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Revocations).Do(ctx), &list)
	return list, err
}

// Revoke revokes the certificate r.Serial or, without a serial number, all certificates of r.User.
func Revoke(ctx context.Context, client rest.Interface, r pki.Revocation) (status metav1.Status, err error) {
	request := client.Post()
	if r.Serial == "" {
		request.AbsPath(route.RevokeUser.Path(r.User))
	} else {
		request.AbsPath(route.RevokeSerial.Path(r.Serial)).Param("user", r.User)
	}
	err = request.Do(ctx).Into(&status)
	return status, err
}

// RequestImages returns the list of daemonset.FleetImage unchanged, so that fields that a newer agent adds can be printed too. received
// adds download statistics.
func RequestImages(ctx context.Context, client rest.Interface, received bool) (answer json.RawMessage, err error) {
	request := client.Get().AbsPath(route.Images)
	if received {
		request.Param("received", "true")
	}
	err = decodeResponse(request.Do(ctx), &answer)
	return answer, err
}

// FetchImagesAtRisk returns the images that only one host has and no registry provides.
func FetchImagesAtRisk(ctx context.Context, client rest.Interface) (list []whyinfo.FleetImage, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Images).Param("atRisk", "true").Do(ctx), &list)
	return list, err
}

// ImportImages uploads an archive, and prints the agent's message. size is its length in bytes, or 0 if unknown.
func ImportImages(ctx context.Context, client rest.Interface, archive io.Reader, size int64, out io.Writer) error {
	request := client.Post().AbsPath(route.Images).SetHeader("Content-Type", "application/x-tar")
	if size > 0 {
		request.Param("size", strconv.FormatInt(size, 10))
	}
	return printStatusMessage(request.Body(archive).Do(ctx), out)
}

// PullImage pulls an image on the hosts that match a label selector. The stream has one line of JSON for each host.
func PullImage(ctx context.Context, client rest.Interface, image, hosts string) (io.ReadCloser, error) {
	return client.Post().AbsPath(route.ImagesPull).Param("image", image).Param("hosts", hosts).Stream(ctx)
}

// ImageRemoval is a request to remove images from a host.
type ImageRemoval struct {
	Images []string // none means all unused images
	Host   string   // "" is the host that the client is connected to
	DryRun bool
}

// RemoveImages removes images, and prints the agent's message.
func RemoveImages(ctx context.Context, client rest.Interface, r ImageRemoval, out io.Writer) error {
	request := client.Post().AbsPath(route.ImagesRemove).Param("host", r.Host).Param("unused", strconv.FormatBool(len(r.Images) == 0))
	for _, image := range r.Images {
		request.Param("image", image)
	}
	if r.DryRun {
		request.Param("dryRun", metav1.DryRunAll)
	}
	return printStatusMessage(request.Do(ctx), out)
}

// decodeResponse decodes a response that is not an API object.
func decodeResponse(r rest.Result, into any) error {
	if err := r.Error(); err != nil { // Raw would drop the server's message
		return err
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

// FetchSurvey returns what the host is missing.
func FetchSurvey(ctx context.Context, client rest.Interface) (s losses.Survey, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Recover).Do(ctx), &s)
	return s, err
}

// Recover acts on a survey, and returns what is still missing.
func Recover(ctx context.Context, client rest.Interface, r losses.Request) (s losses.Survey, err error) {
	body, err := json.Marshal(r)
	if err == nil {
		err = decodeResponse(client.Post().AbsPath(route.Recover).SetHeader("Content-Type", "application/json").Body(body).Do(ctx), &s)
	}
	return s, err
}

// FetchSnapshots lists the automatic snapshots of a door.
func FetchSnapshots(ctx context.Context, client rest.Interface) (list []losses.Snapshot, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Snapshots).Do(ctx), &list)
	return list, err
}

// FetchSnapshot returns an automatic snapshot as a backup.
func FetchSnapshot(ctx context.Context, client rest.Interface, name string) (file backup.File, err error) {
	err = decodeResponse(client.Get().AbsPath(route.Snapshot.Path(name)).Do(ctx), &file)
	return file, err
}

// Reset makes the local picketd reset its host and restart.
func Reset(ctx context.Context, client rest.Interface) error {
	return decodeResponse(client.Post().AbsPath(route.Reset).Do(ctx), &struct{}{})
}
