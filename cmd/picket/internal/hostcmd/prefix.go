package hostcmd

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"
)

type (
	// logRequests has a request for each container of each pod.
	logRequests = map[corev1.ObjectReference]rest.ResponseWrapper
	// logsFunc is how kubectl finds the logs of an object.
	logsFunc = func(getter genericclioptions.RESTClientGetter, object, options runtime.Object, timeout time.Duration, allContainers bool) (logRequests, error)
)

// withHostPrefixes makes each line begin with [HOST/DAEMON/CONTAINER]. A pod without an owner has its own name in place of DAEMON.
func withHostPrefixes(ctx context.Context, f cmdutil.Factory, next logsFunc) logsFunc {
	return func(getter genericclioptions.RESTClientGetter, object, options runtime.Object, timeout time.Duration, allContainers bool) (logRequests, error) {
		requests, err := next(getter, object, options, timeout, allContainers)
		if err != nil {
			return nil, err
		}
		pods, err := podsOf(ctx, f, object)
		if err != nil {
			return nil, err
		}

		sources := map[string]string{}
		for i := range pods {
			sources[pods[i].Name] = sourceOf(&pods[i])
		}
		for ref, request := range requests {
			_, container, _ := strings.Cut(strings.TrimSuffix(ref.FieldPath, "}"), "{") // as in spec.containers{web}
			source := cmp.Or(sources[ref.Name], "pod/"+ref.Name)                        // the pod may have gone meanwhile
			requests[ref] = prefixedLog{request, "[" + source + "/" + container + "] "}
		}
		return requests, nil
	}
}

func podsOf(ctx context.Context, f cmdutil.Factory, object runtime.Object) ([]corev1.Pod, error) {
	switch o := object.(type) {
	case *corev1.Pod:
		return []corev1.Pod{*o}, nil
	case *corev1.PodList:
		return o.Items, nil
	}

	namespace, selector, err := polymorphichelpers.SelectorsForObject(object)
	if err != nil {
		return nil, err
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	list, err := client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector.String()})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

func sourceOf(pod *corev1.Pod) string {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		return pod.Spec.NodeName + "/" + owner.Name
	}
	return pod.Spec.NodeName + "/" + pod.Name
}

// prefixedLog is a log whose lines begin with a prefix.
type prefixedLog struct {
	rest.ResponseWrapper
	prefix string
}

func (l prefixedLog) Stream(ctx context.Context) (io.ReadCloser, error) {
	body, err := l.ResponseWrapper.Stream(ctx)
	if err != nil {
		return nil, err
	}
	return withPrefix(body, l.prefix), nil
}

func withPrefix(log io.ReadCloser, prefix string) io.ReadCloser {
	return &prefixReader{Closer: log, lines: bufio.NewReader(log), prefix: prefix}
}

type prefixReader struct {
	io.Closer
	lines   *bufio.Reader
	prefix  string
	pending string // the rest of the current line
	err     error  // follows that line
}

func (r *prefixReader) Read(p []byte) (int, error) {
	if r.pending == "" && r.err == nil {
		r.pending, r.err = r.lines.ReadString('\n')
		if r.pending != "" {
			r.pending = r.prefix + r.pending
		}
	}
	if r.pending == "" {
		return 0, r.err
	}

	n := copy(p, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}
