package cli

import (
	"context"
	"io"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// FetchDiagnosedWhy is FetchWhy with the full reasons of failing pods. Hosts send each other only the first few bytes of a reason.
func FetchDiagnosedWhy(ctx context.Context, f cmdutil.Factory, name types.NamespacedName) (*whyinfo.Why, error) {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	why, err := FetchWhy(ctx, f, name)
	if err == nil {
		report.DiagnoseHosts(PodReader{client}, why)
	}
	return why, err
}

// PodReader implements report.Pods.
type PodReader struct{ Client kubernetes.Interface }

func (r PodReader) Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	return r.Client.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
}

func (r PodReader) Events(ctx context.Context, namespace, fieldSelector string) (*corev1.EventList, error) {
	return r.Client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: fieldSelector})
}

func (r PodReader) Log(ctx context.Context, pod *corev1.Pod, options corev1.PodLogOptions) ([]byte, error) {
	return readStream(ctx, r.Client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &options))
}

// readStream returns a response that the agent sends in parts, as it does with logs and with the responses of other hosts. Request.Do
// would not only return an error between two parts, such as a timeout, but also log it on the user's terminal.
func readStream(ctx context.Context, request *rest.Request) ([]byte, error) {
	body, err := request.Stream(ctx)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}
