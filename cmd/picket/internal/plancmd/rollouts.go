package plancmd

import (
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/timing"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/window"
)

// addRollouts adds what happens to the protection and the pods of each DaemonSet.
func (p *planner) addRollouts() {
	before, after := defaultsIn(p.fleet.objects), defaultsIn(p.next)
	switch name := defaultsRef.String(); {
	case before.ProtectsFleet() && !after.ProtectsFleet():
		p.steps = append(p.steps, step{Object: name, Action: actionUnprotect, Warning: true, Message: "will end the protection of the fleet"})
	case after.ProtectsFleet() && !before.ProtectsFleet():
		p.steps = append(p.steps, step{Object: name, Action: actionProtect, Message: "will protect the fleet"})
	}
	for _, ref := range sortedRefs(p.next) {
		ds, ok := p.next[ref].(*appsv1.DaemonSet)
		if !ok {
			continue
		}
		ds = ds.DeepCopy()
		protect.Copy{Values: after.For(ds.Annotations), Canaries: protect.CopyOf(ds.Annotations).Canaries}.Store(&ds.ObjectMeta)
		was, exists := p.fleet.objects[ref].(*appsv1.DaemonSet)
		if !exists {
			p.addStart(ds)
			continue
		}
		if before.For(was.Annotations) != nil && !protect.IsOn(ds.Annotations) {
			p.steps = append(p.steps, step{Object: ref.String(), Action: actionUnprotect, Warning: true, Message: "will no longer be protected"})
		}
		p.addStop(was, ds)
		p.addDetours(was, ds)
		started := p.addNewHosts(was, ds)
		p.addUpdate(was, ds, started)
	}
}

// protectFleet gives the next objects the effect of `picket protect`. A changed file that sets the same key overwrites it afterward.
func (p *planner) protectFleet() {
	key := protect.Name(protect.Annotation)
	inFile, hasFile := p.after[defaultsRef].object.(*corev1.ConfigMap)
	if hasFile && inFile.Data[key] != "" && slices.Contains(p.touched(), defaultsRef) {
		return
	}

	defaults := &corev1.ConfigMap{Data: map[string]string{}}
	if current, ok := p.next[defaultsRef].(*corev1.ConfigMap); ok {
		maps.Copy(defaults.Data, current.Data)
	}
	defaults.Data[key] = "true"
	p.next[defaultsRef] = defaults
}

// defaultsIn returns the fleet's defaults. Without their ConfigMap, the DaemonSets keep their copies.
func defaultsIn(objects map[manifest.Ref]manifest.Object) protect.Values {
	if cm, ok := objects[defaultsRef].(*corev1.ConfigMap); ok {
		return protect.OfConfigMap(cm.Data)
	}
	for _, ref := range sortedRefs(objects) {
		copied := protect.CopyOf(objects[ref].GetAnnotations()).Values
		if copied.ProtectsFleet() {
			return copied
		}
	}
	return protect.OfConfigMap(nil)
}

func (p *planner) addStart(ds *appsv1.DaemonSet) {
	s := step{Object: manifest.RefOf(ds).String(), Action: actionStart, Hosts: hostsOf(ds, p.nextNodes)}
	s.Message = "will start on " + cli.Pluralize(len(s.Hosts), "host")
	switch {
	case len(s.Hosts) == 0:
		s.Warning, s.Message = true, "will match no host"
	case protect.IsOn(ds.Annotations):
		p.addCourse(&s, ds)
	default:
		s.Message += ", without a canary"
	}
	p.steps = append(p.steps, s)
}

// addStop adds the hosts that lose their pods. A taint with the effect NoSchedule does not stop a pod.
func (p *planner) addStop(was, ds *appsv1.DaemonSet) {
	running := sets.New(p.hostsWithPods(was)...)
	var lost []string
	for _, node := range p.nextNodes {
		if running.Has(node.Name) && !daemonset.Place(ds, node).ShouldContinue {
			lost = append(lost, node.Name)
		}
	}
	if len(lost) > 0 {
		p.steps = append(p.steps, step{
			Object: manifest.RefOf(ds).String(), Action: actionStop, Warning: true, Hosts: lost, Message: "will stop on " + daemonset.Named(lost),
		})
	}
}

// addDetours adds the hosts on which a pod stops or starts only until the new manifest reaches them. Their labels and taints change before
// the manifests, and have no canary.
func (p *planner) addDetours(was, ds *appsv1.DaemonSet) {
	running := sets.New(p.hostsWithPods(was)...)
	var stopped, started []string
	for _, node := range p.nextNodes {
		meanwhile, afterward := daemonset.Place(was, node), daemonset.Place(ds, node)
		switch hasPod := running.Has(node.Name); {
		case hasPod && !meanwhile.ShouldContinue && afterward.ShouldRun:
			stopped = append(stopped, node.Name)
		case !hasPod && meanwhile.ShouldRun && !afterward.ShouldRun:
			started = append(started, node.Name)
		}
	}
	p.addDetour(ds, "stop", stopped)
	p.addDetour(ds, "start", started)
}

func (p *planner) addDetour(ds *appsv1.DaemonSet, verb string, hosts []string) {
	if len(hosts) > 0 {
		p.steps = append(p.steps, step{
			Object: manifest.RefOf(ds).String(), Action: actionDetour, Warning: true, Hosts: hosts,
			Message: "would " + verb + " on " + daemonset.Named(hosts) + ", because the hosts change before the manifests",
		})
	}
}

// addNewHosts adds and returns the hosts that get a pod only because they join the fleet, or get other labels or taints.
func (p *planner) addNewHosts(was, ds *appsv1.DaemonSet) []string {
	started := without(hostsOf(ds, p.nextNodes), slices.Concat(p.hostsWithPods(was), hostsOf(ds, p.fleet.nodes)))
	if len(started) > 0 {
		p.steps = append(p.steps, step{
			Object: manifest.RefOf(ds).String(), Action: actionStart, Hosts: started, Message: "will start on " + daemonset.Named(started),
		})
	}
	return started
}

// addUpdate adds what happens to the pods on the hosts that are not in started.
func (p *planner) addUpdate(was, ds *appsv1.DaemonSet, started []string) {
	configs, sameTemplate := p.changedConfigs(ds), revisionmeta.SameTemplate(&was.Spec.Template, &ds.Spec.Template)
	if sameTemplate && configs == "" {
		p.addCatchUp(ds)
		return
	}
	p.addLeftBehind(was, ds)
	s := step{Object: manifest.RefOf(ds).String(), Action: actionNoRestart}
	hosts := without(hostsOf(ds, p.nextNodes), started)
	switch {
	case len(hosts) == 0:
		return
	case sameTemplate && !daemonset.RestartsOnConfig(ds):
		s.Message = "will not restart for " + configs + ", because it lacks " + protect.RestartOnConfig
	case ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType:
		s.Message = "will not restart until you delete its pods (OnDelete)"
	default:
		s.Action, s.Hosts, s.Message = actionRestart, hosts, "will restart on "+cli.Pluralize(len(hosts), "host")
		if sameTemplate {
			s.Message += " for " + configs
		}
		if was.Status.UpdatedNumberScheduled < was.Status.DesiredNumberScheduled {
			s.Message += " (except those that still run this version)"
		}
		p.addCourse(&s, ds)
	}
	p.steps = append(p.steps, s)
}

// addLeftBehind adds the hosts that keep their pods during an update, because of a taint.
func (p *planner) addLeftBehind(was, ds *appsv1.DaemonSet) {
	running := sets.New(p.hostsWithPods(was)...)
	var tainted []string
	for _, node := range p.nextNodes {
		placement := daemonset.Place(ds, node)
		if running.Has(node.Name) && placement.ShouldContinue && !placement.ShouldRun {
			tainted = append(tainted, node.Name)
		}
	}
	if len(tainted) > 0 {
		p.steps = append(p.steps, step{
			Object: manifest.RefOf(ds).String(), Action: actionNoRestart, Warning: true, Hosts: tainted,
			Message: "will not be updated on " + daemonset.Named(tainted) + ", where it keeps running with a taint that it does not tolerate",
		})
	}
}

// addCatchUp adds the hosts that lose their taints, and then get the updates that they have missed.
func (p *planner) addCatchUp(ds *appsv1.DaemonSet) {
	missed := sets.New[string]()
	for _, h := range p.fleet.misscheduled[manifest.RefOf(ds)] {
		if !h.Current {
			missed.Insert(h.Host)
		}
	}
	hosts := sets.List(missed.Intersection(sets.New(hostsOf(ds, p.nextNodes)...)))
	if len(hosts) > 0 && ds.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType {
		p.steps = append(p.steps, step{
			Object: manifest.RefOf(ds).String(), Action: actionRestart, Hosts: hosts,
			Message: "will restart on " + daemonset.Named(hosts) + ", where a taint has kept an earlier revision",
		})
	}
}

// addCourse adds the canaries and the duration. A door chooses canaries with the update, and prefers the present ones.
func (p *planner) addCourse(s *step, ds *appsv1.DaemonSet) {
	waves := daemonset.HostsByWave(ds, p.nextNodes)
	sizes := make([]int, len(waves))
	for i, w := range waves {
		sizes[i] = len(w.Hosts)
	}
	measured := p.fleet.turns[manifest.RefOf(ds)]
	estimate, hasWaves := timing.OfUpdate(ds, sizes, measured)
	switch chosen := protect.CanaryCount(ds.Annotations); {
	case !hasWaves:
		estimate = timing.WithoutWaves(ds, len(s.Hosts), measured)
		s.Message += ", without a canary"
	case sizes[0] > 0:
		s.Canaries = waves[0].Hosts
		s.Message += ", expected canary: " + daemonset.Named(s.Canaries)
	case chosen > 0:
		s.Message += ", canary: " + cli.Pluralize(chosen, "host") + " that a door chooses"
	default:
		s.Warning = true
		s.Message += ", but its first wave has no host"
	}
	s.ExpectedSeconds = int64(estimate.Total() / time.Second)
	if text := estimate.String(); text != "" {
		s.Message += "; " + text
	}
	if s.Action == actionRestart && !window.Of(ds.Annotations).IsZero() {
		s.Message += ", within its maintenance window"
	}
}

func without(hosts, others []string) []string {
	return slices.DeleteFunc(hosts, sets.New(others...).Has)
}

// hostsWithPods returns the hosts that run a DaemonSet of the fleet now.
func (p *planner) hostsWithPods(was *appsv1.DaemonSet) []string {
	hosts := hostsOf(was, p.fleet.nodes)
	for _, h := range p.fleet.misscheduled[manifest.RefOf(was)] {
		hosts = append(hosts, h.Host)
	}
	return hosts
}

func hostsOf(ds *appsv1.DaemonSet, nodes []*corev1.Node) (hosts []string) {
	for _, node := range nodes {
		if daemonset.Place(ds, node).ShouldRun {
			hosts = append(hosts, node.Name)
		}
	}
	return hosts
}

// changedConfigs lists the ConfigMaps and Secrets of a DaemonSet that get other contents; "" if there are none.
func (p *planner) changedConfigs(ds *appsv1.DaemonSet) string {
	var names []string
	for _, ref := range manifest.ConfigRefs(ds) {
		if !apiequality.Semantic.DeepEqual(contentsOf(p.fleet.objects[ref]), contentsOf(p.next[ref])) {
			names = append(names, ref.String())
		}
	}
	return strings.Join(names, ", ")
}

func contentsOf(object manifest.Object) []any {
	switch o := object.(type) {
	case *corev1.ConfigMap:
		return []any{o.Data, o.BinaryData}
	case *corev1.Secret:
		return []any{o.Data}
	}
	return nil
}
