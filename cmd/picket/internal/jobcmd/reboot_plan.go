package jobcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/window"
)

// rebootPlan is what picket reboot expects to happen. The hosts decide by themselves, when their turn comes.
type rebootPlan struct {
	options job.Options
	hosts   []plannedHost // the selected hosts, in the order of their turns
	doors   []plannedHost // all doors of the fleet
	local   string        // the host on which the command runs
	halted  []string      // the DaemonSets whose update has failed and was not rolled back
	window  window.State
	// warnings are about the hosts that would fail the Job if they required a reboot in their turn.
	warnings []string
}

type plannedHost struct {
	name         string
	door         bool
	down, silent bool   // not Ready; also unreachable
	unable       string // why the host would fail the Job
	need         fleetinfo.RebootNeed
}

func newRebootPlan(selected, all []corev1.Node, options job.Options, local string) *rebootPlan {
	p := &rebootPlan{options: options, local: local}
	for i := range selected {
		p.hosts = append(p.hosts, p.planHost(&selected[i]))
	}
	slices.SortFunc(p.hosts, func(a, b plannedHost) int { return cmp.Compare(a.name, b.name) })
	for i := range all {
		if h := p.planHost(&all[i]); h.door {
			p.doors = append(p.doors, h)
		}
	}
	return p
}

func (p *rebootPlan) addHalted(all []appsv1.DaemonSet) {
	for i := range all {
		if v := verdict.Of(&all[i]); v.State == verdict.Halted || v.Reason == reasons.WaveStuck {
			p.halted = append(p.halted, all[i].Namespace+"/"+all[i].Name)
		}
	}
}

// addMisscheduled adds the pods of a DaemonSet that a reboot would end for good. A host refuses to reboot while such a pod is available.
func (p *rebootPlan) addMisscheduled(ds *appsv1.DaemonSet, hosts []whyinfo.Host) {
	for _, m := range hosts {
		i, isSelected := p.indexOf(m.Host)
		if !isSelected || m.State != reasons.Available {
			continue
		}
		why := fmt.Sprintf("%s/%s would not start again, because %s; remove the taint, or run: picket delete pod %s%s",
			ds.Namespace, ds.Name, m.By, m.Pod, report.NamespaceFlag(ds.Namespace))
		switch h := &p.hosts[i]; {
		case h.need != fleetinfo.RebootRequired:
			p.warnings = append(p.warnings, "Warning: "+h.name+" fails the Job if it requires a reboot in its turn: "+why)
		case h.unable == "":
			h.unable = why
		default:
			h.unable += "; also, " + why
		}
	}
}

func (p *rebootPlan) planHost(n *corev1.Node) plannedHost {
	ready := cmp.Or(statusof.Node(n, corev1.NodeReady).Status, corev1.ConditionUnknown)
	h := plannedHost{
		name: n.Name, door: n.Annotations[pki.AnnotationDoor] == "true", down: ready != corev1.ConditionTrue, silent: ready == corev1.ConditionUnknown,
		unable: fleetinfo.WhyCannotReboot(n.Annotations), need: fleetinfo.RebootRequired,
	}
	if p.options.Reboot == job.RebootIfRequired {
		h.need = fleetinfo.RebootNeed(n.Annotations[fleetinfo.AnnotationRebootRequired])
	}
	switch {
	case h.silent:
		h.unable = "" // it may be different when the host returns
	case h.unable == "" && h.need == fleetinfo.RebootNeedUnknown:
		h.unable = "picket cannot determine whether this distribution requires a reboot; omit --if-required"
	}
	return h
}

func (h plannedHost) action() string {
	switch {
	case h.unable != "":
		return "cannot reboot: " + h.unable
	case h.silent:
		return "unreachable: missed, unless it returns in time"
	case h.down:
		return "not Ready: missed, unless it recovers in time"
	case h.need == fleetinfo.RebootNotRequired:
		return "no reboot required"
	case h.need == fleetinfo.RebootRequired:
		return "reboot"
	}
	return "reboot if required"
}

func (p *rebootPlan) includes(name string) bool {
	_, found := p.indexOf(name)
	return found
}

func (p *rebootPlan) indexOf(name string) (i int, found bool) {
	return slices.BinarySearchFunc(p.hosts, name, func(h plannedHost, name string) int { return cmp.Compare(h.name, name) })
}

func plannedNames(hosts []plannedHost, match func(plannedHost) bool) (names []string) {
	for _, h := range hosts {
		if match(h) {
			names = append(names, h.name)
		}
	}
	return names
}

func (p *rebootPlan) print(out io.Writer) error {
	rows := []string{"HOST\tROLE\tACTION"}
	for _, h := range p.hosts {
		role := "plain"
		if h.door {
			role = "door"
		}
		rows = append(rows, h.name+"\t"+role+"\t"+h.action())
	}
	if err := cli.PrintTable(out, rows...); err != nil || p.obstacle() != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "\n%s\n", strings.Join(p.notes(), "\n"))
	return err
}

// rebooting returns the hosts that are expected to reboot.
func (p *rebootPlan) rebooting() []string {
	return plannedNames(p.hosts, func(h plannedHost) bool { return !h.down && h.need != fleetinfo.RebootNotRequired })
}

// notes explains the plan.
func (p *rebootPlan) notes() (notes []string) {
	pace := "one at a time"
	if p.options.Parallelism > 1 {
		pace = fmt.Sprintf("up to %d at a time, but never two doors", p.options.Parallelism)
	}
	rebooting := p.rebooting()
	switch count := cli.Pluralize(len(rebooting), "host"); {
	case p.options.Reboot == job.RebootAlways:
		notes = append(notes, fmt.Sprintf("%s will reboot in this order, %s.", count, pace))
	case len(rebooting) == 0:
		notes = append(notes, "No host requires a reboot now. Each host checks again in its turn.")
	default:
		notes = append(notes, fmt.Sprintf("%s may reboot in this order, %s. Each host checks again in its turn.", count, pace))
	}
	notes = append(notes, fmt.Sprintf("If a host and its daemons are not back after %s, no further host reboots.", duration.HumanDuration(p.options.Deadline)))
	if p.options.Settle > 0 {
		notes = append(notes, fmt.Sprintf("Each host must then stay healthy for %s.", duration.HumanDuration(p.options.Settle)))
	}
	if p.window.Message != "" {
		notes = append(notes, "Hosts begin to reboot only within the window: "+p.window.Message+".")
	}
	notes = append(notes, p.warnings...)
	if len(p.halted) > 0 {
		notes = append(notes, "Warning: the update of "+daemonset.Named(p.halted)+" is halted. A reboot does not repair it, and does not wait for "+
			"a daemon that is already down. Correct or undo the update first: picket status")
	}
	if down := plannedNames(p.hosts, func(h plannedHost) bool { return h.down }); len(down) > 0 {
		notes = append(notes, "Hosts that are already down count against --parallel: "+daemonset.Named(down)+".")
	}
	if len(p.doors) == 1 && slices.Contains(rebooting, p.doors[0].name) {
		notes = append(notes, p.doors[0].name+" is the only door. While it is down, the fleet accepts no changes, and you cannot stop the Job. "+
			"The pods on other hosts keep running.")
	}
	if slices.Contains(rebooting, p.local) {
		notes = append(notes, "This command runs on "+p.local+", and ends when that host reboots. The Job continues without it.")
	}
	return notes
}

// obstacle returns why the Job would fail or stall; nil if nothing is known.
func (p *rebootPlan) obstacle() error {
	unable := plannedNames(p.hosts, func(h plannedHost) bool { return h.unable != "" })
	down := plannedNames(p.hosts, func(h plannedHost) bool { return h.down })
	downDoors := plannedNames(p.doors, func(h plannedHost) bool { return h.down })
	switch {
	case len(unable) > 0:
		return fmt.Errorf("nothing was rebooted, because %s cannot reboot. Fix the cause, or select other hosts", daemonset.Named(unable))
	case len(down) == len(p.hosts):
		return errors.New("nothing was rebooted, because no selected host is Ready. Run: picket status")
	case len(downDoors) > 0 && slices.ContainsFunc(p.hosts, func(h plannedHost) bool { return h.door && !h.down }):
		return fmt.Errorf("nothing was rebooted, because no door reboots while another door is down: %s. Repair or remove that door, or select only "+
			"plain hosts", daemonset.Named(downDoors))
	case len(down) >= p.options.Parallelism:
		return fmt.Errorf("nothing was rebooted, because hosts that are already down use up --parallel=%d: %s. Repair them, select other hosts, or "+
			"use --parallel=%d", p.options.Parallelism, daemonset.Named(down), len(down)+1)
	}
	return nil
}
