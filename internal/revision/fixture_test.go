package revision

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// The DaemonSet of these tests reads three objects. The last one is optional.
var (
	config   = revisionmeta.EntryOf(manifest.KindConfigMap, "config")
	password = revisionmeta.EntryOf(manifest.KindSecret, "password")
	token    = revisionmeta.EntryOf(manifest.KindSecret, "token")
)

// store implements Objects. As in a fleet, each write of an object gets a new ID, also if its data is equal.
type store struct {
	sources map[string]Source
	data    map[string]string // by ID
}

func (s *store) IsContent(string, bool) bool { return true }

func (s *store) Present(entry string) Source { return s.sources[entry] }

func (s *store) Former(entry string, _ *appsv1.ControllerRevision, isCurrent bool) (string, bool) {
	return s.sources[entry].ID, isCurrent
}

func (s *store) IsStored(c Content) bool { return s.data[c.ID] != "" }

func (s *store) HasSameData(_, a, b string) bool { return s.data[a] != "" && s.data[a] == s.data[b] }

func (s *store) DescribeChange(string, string, string) string { return "changed" }

// door writes a protected DaemonSet of three hosts, in the order in which the agent calls this package.
type door struct {
	t *testing.T
	store
	now         time.Time
	history     History
	state       updateState
	predecessor *Predecessor
	// updates counts the writes that have changed the current revision.
	updates int
}

type updateState int

const (
	soaking updateState = iota // only the canary has the current revision
	passed
	stuck // on the canary
)

// newDoor returns a door whose DaemonSet runs "v1 c1 p1 t1" on all hosts.
func newDoor(t *testing.T) *door {
	d := &door{t: t, store: store{map[string]Source{}, map[string]string{}}, now: time.Unix(1e9, 0)}
	d.run("c1 p1 t1 v1 pass")
	d.updates = 0
	return d
}

// run performs steps. "v2" applies an image. "c2", "p2" and "t2" write the data of an object, "-p" deletes it, and "-p!" withdraws it.
func (d *door) run(steps string) {
	d.t.Helper()
	entries := map[byte]string{'c': config, 'p': password, 't': token}
	for step := range strings.FieldsSeq(steps) {
		d.now = d.now.Add(time.Second)
		switch {
		case step == "pass":
			d.state = passed
		case step == "fail":
			d.state = stuck
			_ = d.write(Request{Intent: Rollback, DaemonSet: d.history.DaemonSet}) // after a refusal, the revision stays
		case step == "undo":
			_ = d.undo() // likewise
		case step == "delete":
			d.predecessor = &Predecessor{History: d.history, HasPassed: d.state == passed}
			d.history = History{}
		case step == "10m":
			d.wait(10 * time.Minute)
		case step == "9m":
			d.wait(9 * time.Minute)
		case step[0] == 'v':
			d.apply(step)
		case step[0] == '-':
			d.remove(entries[step[1]], strings.HasSuffix(step, "!"))
		default:
			d.put(entries[step[0]], step)
		}
	}
}

func (d *door) apply(image string) {
	d.t.Helper()
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
	if stored := d.history.DaemonSet; stored != nil {
		ds = stored.DeepCopy()
		delete(ds.Annotations, revisionmeta.AnnotationFailed)
	}
	metav1.SetMetaDataAnnotation(&ds.ObjectMeta, protect.Annotation, "true")
	metav1.SetMetaDataAnnotation(&ds.ObjectMeta, protect.RestartOnConfig, "true")

	name := func(name string) corev1.LocalObjectReference { return corev1.LocalObjectReference{Name: name} }
	isOptional := true
	ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "web", Image: image, EnvFrom: []corev1.EnvFromSource{
		{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: name("config")}},
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: name("password")}},
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: name("token"), Optional: &isOptional}},
	}}}
	manifest.DefaultTemplate(&ds.Spec.Template)
	d.mustWrite(Request{Intent: Apply, DaemonSet: ds})
}

func (d *door) put(entry, data string) {
	d.t.Helper()
	id := fmt.Sprint("id", len(d.data))
	d.data[id] = data
	d.sources[entry] = Source{Presence: Readable, ID: id}
	d.follow(nil)
}

func (d *door) remove(entry string, isWithdrawal bool) {
	d.t.Helper()
	d.sources[entry] = Source{Presence: Deleted, Deleted: d.now}
	if isWithdrawal && d.history.DaemonSet != nil {
		d.follow(d.history.ContentsOf(entry))
		return
	}
	d.follow(nil)
}

func (d *door) wait(duration time.Duration) {
	d.t.Helper()
	d.now = d.now.Add(duration)
	if d.history.DaemonSet != nil {
		expired, _ := d.history.Expired(&d.store, d.now, d.running)
		d.follow(expired)
	}
}

func (d *door) follow(erase []Content) {
	d.t.Helper()
	if d.history.DaemonSet != nil && (len(erase) > 0 || IsOutdated(d.history, &d.store)) {
		d.mustWrite(Request{Intent: Follow, DaemonSet: d.history.DaemonSet, Erase: erase})
	}
}

func (d *door) undo() error {
	last := len(d.history.Revisions) - 1
	if last < 1 {
		return Refusal("there is no earlier revision")
	}
	ds := d.history.DaemonSet.DeepCopy()
	ds.Spec.Template = *templates{}.of(d.history.Revisions[last-1])
	return d.write(Request{Intent: Undo, DaemonSet: ds})
}

func (d *door) mustWrite(request Request) {
	d.t.Helper()
	if err := d.write(request); err != nil {
		d.t.Fatal(err)
	}
}

// write calls Next, and keeps its result as a fleet would store it.
func (d *door) write(request Request) error {
	request.Manage = func(*appsv1.DaemonSet) {}
	next, err := Next(d.history, request, d.facts())
	if err != nil {
		return err
	}

	if next.Current().Hash() != d.history.Current().Hash() {
		d.updates++
		d.state = soaking
		if !daemonset.HasCanary(next.DaemonSet, next.Update) || next.Current().Outcome == revisionmeta.OutcomeAvailable {
			d.state = passed
		}
	}
	d.history = Parse(next.DaemonSet, next.Objects(), &next.Update)
	return nil
}

func (d *door) facts() Facts {
	facts := Facts{Now: d.now, Objects: &d.store, Predecessor: d.predecessor}
	if d.history.DaemonSet == nil {
		return facts
	}

	p := &facts.Progress
	p.Running = d.running()
	p.HasCompleted = d.state == passed
	p.IsUnfinished, p.HasCanary = !p.HasCompleted, !p.HasCompleted
	p.Stage = daemonset.Stage{Waves: 2, Number: 1}
	if p.HasCompleted {
		p.Stage.Number = 3
	}

	for i, host := range []string{"canary", "b", "c"} {
		s := daemonset.Status{Node: host, Placed: true, HasPod: true, Ready: true, Available: true}
		s.Revision = p.Running[min(i, len(p.Running)-1)]
		s.Updated = s.Revision == d.history.Current().Hash()
		if i == 0 && d.state == stuck {
			s.Ready, s.Available, s.Updating, s.Stuck = false, false, true, true
		}
		p.Statuses = append(p.Statuses, s)
	}
	return facts
}

// running returns the current revision, and the revision of the other hosts if only the canary has the current one.
func (d *door) running() []string {
	running := []string{d.history.Current().Hash()}
	if good := revisionmeta.LastGood(d.history.Objects()); good != nil && d.state != passed {
		running = append(running, daemonset.RevisionHash(good))
	}
	return running
}

// describe returns the image and the data of a revision, such as "v1 c1 p1 t1". Erased data is in parentheses, and "-" is an absent object.
func (d *door) describe(r Revision) string {
	words := []string{templates{}.of(r).Spec.Containers[0].Image}
	for _, entry := range []string{config, password, token} {
		data := d.data[r.Contents[entry]]
		switch {
		case data == "":
			data = "-"
		case r.Erased.Has(entry):
			data = "(" + data + ")"
		}
		words = append(words, data)
	}
	return strings.Join(words, " ")
}

// describeHistory returns each revision with its outcome, oldest first.
func (d *door) describeHistory() string {
	var lines []string
	for _, r := range d.history.Revisions {
		lines = append(lines, strings.TrimSpace(d.describe(r)+" "+r.Outcome))
	}
	return strings.Join(lines, "; ")
}

// keeps reports whether the DaemonSet lists any data of an object, so that hosts keep that data.
func (d *door) keeps(entry string) bool { return len(d.history.ContentsOf(entry)) > 0 }
