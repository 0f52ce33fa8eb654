package report

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/cnisetup"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// addUnusedCNI reports the hosts on which a DaemonSet installs a CNI plugin that pods do not use. Such a daemon looks healthy. Hosts without
// a pod range are left out: there the plugin may be meant for a kubelet.
func (s *Status) addUnusedCNI(ds *appsv1.DaemonSet, nodes []corev1.Node) {
	installer := cnisetup.Find(ds)
	if installer == nil {
		return
	}
	for i := range nodes {
		if n := &nodes[i]; n.Spec.PodCIDR != "" && installer.IsIgnoredOn(n) {
			s.add(Problem{
				DaemonSet: ds.Namespace + "/" + ds.Name, Hosts: []string{n.Name}, Reason: reasons.CNIPluginUnused,
				Message: "pods do not use the CNI plugin that this DaemonSet installs: " + installer.Settings(),
				Command: "systemctl restart picketd  # on " + n.Name + ", after you change picketd.yaml",
			})
		}
	}
}
