package protect

import appsv1 "k8s.io/api/apps/v1"

// SkipsCanary reports whether a protected DaemonSet has its first revision without being new, as after replace --force. All hosts get that
// revision at once, so clients wait for no verdict, even if the terminating pods of its predecessor have opened the first wave.
func SkipsCanary(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) bool {
	hasFirstRevision := len(history) == 1 && history[0].Revision == 1
	return hasFirstRevision && IsOn(ds.Annotations) && !PlacementOf(ds.Annotations).New
}
