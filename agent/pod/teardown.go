package pod

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// tearDownPod waits for the pod's last data, and then removes its network. The warnings report data that has not arrived.
func (x *executor) tearDownPod(ctx context.Context, a action) (warnings []kubeEvent, err error) {
	lost, err := x.cfg.Runtime.AwaitUnsent(ctx, string(x.pod.UID))
	if ctx.Err() != nil {
		return nil, ctx.Err() // the next agent waits again
	}
	if message := DescribeUnsent(lost, err); message != "" {
		warnings = append(warnings, kubeEvent{corev1.EventTypeWarning, reasons.UnsentData, message})
	}

	err = x.cfg.Runtime.TearDownPod(ctx, podConfig(x.pod, x.cfg.Host()))
	if err == nil && !a.keepsLayers {
		err = x.removeLayers(ctx)
	}
	return warnings, err
}

// DescribeUnsent returns the warning for a result of Runtime.AwaitUnsent, or "" if all data has arrived.
func DescribeUnsent(lost int, err error) string {
	switch {
	case err != nil:
		return fmt.Sprintf("the last data that the pod has sent over TCP may be lost, because its connections cannot be read: %v", err)
	case lost > 0:
		return fmt.Sprintf("the last %d bytes that the pod has sent over TCP are lost, because the receiver has not accepted them in time", lost)
	}
	return ""
}
