package table

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/internal/manifest"
)

// Usage prints NodeMetrics and PodMetrics with the columns of Kubernetes' metrics-server.
var Usage = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn,
		stringColumn("CPU", "Average number of cores used during the window."),
		stringColumn("Memory", "Working set."),
		stringColumn("Window", "Duration of the measurement."),
	},
	Cells: func(obj manifest.Object, _ time.Time) []any {
		used, window := corev1.ResourceList{}, metav1.Duration{}
		switch m := obj.(type) {
		case *metricsv1beta1.NodeMetrics:
			used, window = m.Usage, m.Window
		case *metricsv1beta1.PodMetrics:
			window = m.Window
			for _, c := range m.Containers {
				for name, quantity := range c.Usage {
					quantity.Add(used[name])
					used[name] = quantity
				}
			}
		}
		return []any{obj.GetName(), used.Cpu().String(), used.Memory().String(), window.Duration.String()}
	},
}
