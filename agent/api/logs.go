package api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// annotationDefaultContainer selects the container for logs and exec if the request specifies none.
const annotationDefaultContainer = "kubectl.kubernetes.io/default-container"

func (cs *containerHandler) logs(w http.ResponseWriter, c *call, pod *corev1.Pod) error {
	opts, err := logOptions(c.URL.Query(), c.name)
	if err != nil {
		return err
	}
	opts.Container, err = chooseContainer(pod, opts.Container)
	if err != nil {
		return err
	}
	if err := checkHasLog(pod, opts.Container, opts.Previous); err != nil {
		return err
	}
	endedEarly := func(err error) {
		cs.log.Debug("log stream ended early", "pod", c.name, "container", opts.Container, "error", err)
	}
	if stream.IsWebSocket(c.Request) {
		stream.ServeOutput(c.Context(), w, c.Request, func(ctx context.Context, out io.Writer) {
			err := cs.backend.Logs(ctx, pod, opts, out)
			if err := cmp.Or(stream.Interruption(ctx), err); err != nil {
				endedEarly(err)
				_, _ = fmt.Fprintln(out, err) // it is too late for a status
			}
		})
		return nil
	}
	out := &logWriter{w: w}
	err = cs.backend.Logs(c.Context(), pod, opts, out)
	err = cmp.Or(stream.Interruption(c.Context()), err) // a followed log ends without an error when its context is done
	switch {
	case err != nil && !out.started:
		return err
	case err != nil && (opts.Follow || stream.Interruption(c.Context()) != nil):
		endedEarly(err)
		abortResponse()
	case err != nil: // one of the log's files cannot be read, and the client has the others
		endedEarly(err)
		_, _ = fmt.Fprintln(out, err)
	case !out.started:
		out.start()
	}
	return nil
}

// logWriter flushes every write, to a client that may pause for a long time, such as a pager. The response starts with the first write;
// until then an error can still be sent as a Status.
type logWriter struct {
	w       http.ResponseWriter
	started bool
}

func (l *logWriter) start() {
	l.started = true
	l.w.Header().Set("Content-Type", "text/plain")
	l.w.WriteHeader(http.StatusOK)
}

func (l *logWriter) Write(p []byte) (int, error) {
	if !l.started {
		l.start()
	}
	return flushingWriter{l.w}.Write(p)
}

// logOptions reads PodLogOptions from the query and checks them as Kubernetes does.
func logOptions(q url.Values, pod string) (*corev1.PodLogOptions, error) {
	p := queryParser{values: q}
	opts := &corev1.PodLogOptions{
		Container:    q.Get("container"),
		Follow:       p.parseBool("follow"),
		Previous:     p.parseBool("previous"),
		Timestamps:   p.parseBool("timestamps"),
		SinceSeconds: p.parseInt("sinceSeconds", 1),
		SinceTime:    p.parseTime("sinceTime"),
		TailLines:    p.parseInt("tailLines", 0),
		LimitBytes:   p.parseInt("limitBytes", 1),
	}
	if opts.SinceSeconds != nil && opts.SinceTime != nil {
		p.errs = append(p.errs, field.Forbidden(field.NewPath(""), "at most one of `sinceTime` or `sinceSeconds` may be specified"))
	}
	if name := q.Get("stream"); name != "" {
		opts.Stream = &name
		all := []string{corev1.LogStreamAll, corev1.LogStreamStdout, corev1.LogStreamStderr}
		if !slices.Contains(all, name) {
			p.errs = append(p.errs, field.NotSupported(field.NewPath("stream"), name, all))
		} else if name != corev1.LogStreamAll && opts.TailLines != nil {
			p.errs = append(p.errs, field.Forbidden(field.NewPath(""), "`tailLines` and specific `stream` are mutually exclusive for now"))
		}
	}
	if len(p.errs) > 0 {
		return nil, apierrors.NewInvalid(schema.GroupKind{Kind: "PodLogOptions"}, pod, p.errs)
	}
	return opts, nil
}

// queryParser parses typed query parameters and collects the errors.
type queryParser struct {
	values url.Values
	errs   field.ErrorList
}

// parseBool returns true for a parameter that is present and neither "0" nor "false", as in Kubernetes.
func (p *queryParser) parseBool(name string) bool {
	if !p.values.Has(name) {
		return false
	}
	v := p.values.Get(name)
	return v != "0" && !strings.EqualFold(v, "false")
}

func (p *queryParser) parseInt(name string, least int64) *int64 {
	v := p.values.Get(name)
	if v == "" {
		return nil
	}
	n, err := strconv.ParseInt(v, 10, 64)
	switch {
	case err != nil:
		p.errs = append(p.errs, field.Invalid(field.NewPath(name), v, "must be a number"))
	case n < least && least == 0:
		p.errs = append(p.errs, field.Invalid(field.NewPath(name), n, "must be greater than or equal to 0"))
	case n < least:
		p.errs = append(p.errs, field.Invalid(field.NewPath(name), n, "must be greater than 0"))
	}
	return &n
}

func (p *queryParser) parseTime(name string) *metav1.Time {
	v := p.values.Get(name)
	if v == "" {
		return nil
	}
	t, err := time.Parse(time.RFC3339Nano, v)
	if err != nil {
		p.errs = append(p.errs, field.Invalid(field.NewPath(name), v, "must be an RFC 3339 time, such as 2026-01-02T15:04:05Z"))
	}
	return &metav1.Time{Time: t}
}

// chooseContainer returns the requested container, the pod's default container, or its only container.
func chooseContainer(pod *corev1.Pod, name string) (string, error) {
	containers, inits, ephemeral := containerNames(pod)
	all := slices.Concat(containers, inits, ephemeral)
	if name != "" {
		if !slices.Contains(all, name) {
			return "", apierrors.NewBadRequest(fmt.Sprintf("container %s is not valid for pod %s", name, pod.Name))
		}
		return name, nil
	}
	name = pod.Annotations[annotationDefaultContainer]
	if name != "" && slices.Contains(all, name) {
		return name, nil
	}
	if len(containers) == 1 {
		return containers[0], nil
	}
	text := fmt.Sprintf("a container name must be specified for pod %s, choose one of: %v", pod.Name, containers)
	if len(inits) > 0 {
		text += fmt.Sprintf(" or one of the init containers: %v", inits)
	}
	if len(ephemeral) > 0 {
		text += fmt.Sprintf(" or one of the ephemeral containers: %v", ephemeral)
	}
	return "", apierrors.NewBadRequest(text)
}

func containerNames(pod *corev1.Pod) (containers, inits, ephemeral []string) {
	for _, c := range pod.Spec.Containers {
		containers = append(containers, c.Name)
	}
	for _, c := range pod.Spec.InitContainers {
		inits = append(inits, c.Name)
	}
	for _, c := range pod.Spec.EphemeralContainers {
		ephemeral = append(ephemeral, c.Name)
	}
	return containers, inits, ephemeral
}

// checkHasLog refuses to read the log of a container that has not run, with the kubelet's error text.
func checkHasLog(pod *corev1.Pod, container string, previous bool) error {
	refuse := func(format string, args ...any) error {
		return apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q ", container, pod.Name) + fmt.Sprintf(format, args...))
	}
	status := statusof.Container(pod, container)
	if status == nil {
		return refuse("is not available")
	}
	ended := status.LastTerminationState.Terminated != nil
	if previous {
		if !ended {
			return apierrors.NewBadRequest(fmt.Sprintf("previous terminated container %q in pod %q not found", container, pod.Name))
		}
		return nil
	}
	switch {
	case status.State.Running != nil, status.State.Terminated != nil, ended:
		return nil
	case status.State.Waiting == nil:
		return refuse("is waiting to start - no logs yet")
	case status.State.Waiting.Reason == reasons.ErrImagePull:
		return refuse("is waiting to start: image can't be pulled")
	case status.State.Waiting.Reason == reasons.ImagePullBackOff:
		return refuse("is waiting to start: trying and failing to pull image")
	default:
		return refuse("is waiting to start: %v", status.State.Waiting.Reason)
	}
}
