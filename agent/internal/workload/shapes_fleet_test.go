package workload

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// fleetShapes have a letter for each host: s is selected, and - is not. S and _ are the same for a host that is off before the change.
// The first host is the only door.
var fleetShapes = map[string]string{
	"one host":                 "s",
	"two hosts":                "ss",
	"one of five selected":     "--s--",
	"no door selected":         "-ss",
	"one host off":             "ssS",
	"one of two off":           "sS",
	"an unselected host off":   "s-_",
	"the only other host off":  "s_",
	"the only second wave off": "sssT", // T is an S in the first tenth of the hosts
}

// protectionStory is a change of a protected DaemonSet. The values of the change say what the daemon does; see shapedFleet.act.
type protectionStory struct {
	image, config, password string
	secretType              corev1.SecretType
	recreatesSecret         bool // it is deleted first
	withdrawsSecret         bool // it is deleted first, with --now
	outcome                 history.Outcome
}

var protectionStories = map[string]protectionStory{
	"a good change":      {image: "2", outcome: history.Complete},
	"a crash at once":    {image: "crash-0s", outcome: history.RolledBack},
	"a crash later":      {image: "crash-40s", outcome: history.RolledBack},
	"a missing image":    {image: "none", outcome: history.RolledBack},
	"a failing probe":    {image: "unready", outcome: history.RolledBack},
	"a bad ConfigMap":    {config: "crash-5s", outcome: history.RolledBack},
	"a bad Secret":       {password: "crash-20s", outcome: history.RolledBack},
	"a failing check":    {image: "unhealthy", outcome: history.RolledBack},
	"an anomaly":         {image: "mute", outcome: history.Held},
	"a good new Secret":  {password: "2", recreatesSecret: true, outcome: history.Complete},
	"a wrong new Secret": {password: "crash-0s", recreatesSecret: true, outcome: history.RolledBack},

	"a good Secret after a withdrawal":  {password: "2", withdrawsSecret: true, outcome: history.Complete},
	"a wrong Secret after a withdrawal": {password: "crash-0s", withdrawsSecret: true, outcome: history.Halted},
}

// otherOutcomes matches the messages that announce another outcome.
var otherOutcomes = map[history.Outcome]*regexp.Regexp{
	history.Complete:   regexp.MustCompile(`halt|roll(s|ed) back|blocked`),
	history.RolledBack: regexp.MustCompile(`it halts|not the cause|not possible|complete:|only Secrets`),
	history.Held:       regexp.MustCompile(`halt|roll(s|ed) back|complete:|only Secrets`),
	history.Halted:     regexp.MustCompile(`roll(s|ed) back|complete:|rollout undo`),
}

func inEveryShape(t *testing.T, test func(*shapedFleet)) {
	longtest.SkipUnlessEnabled(t)
	for name, shape := range fleetShapes {
		t.Run(name, func(t *testing.T) { withShape(t, shape, test) })
	}
}

type shapedFleet struct {
	*agenttest.Fleet
	door     *agenttest.FleetHost
	selected []*agenttest.FleetHost // and up
	samples  agenttest.SampleLog
	health   map[string]string // the last sample of each host
	unready  sync.Map          // by container ID
	messages []string          // of picket status and picket why, since the change

	onSettings func(h *agenttest.FleetHost, settings string) // called each second for each running daemon; may be nil
}

func withShape(t *testing.T, shape string, test func(*shapedFleet)) {
	agenttest.WithFleet(t, 0, func(_ *testing.T, fleet *agenttest.Fleet) {
		f := &shapedFleet{Fleet: fleet, health: map[string]string{}}
		for i, kind := range shape {
			f.addHost(i, kind)
		}
		f.door = f.Hosts[0]
		f.Within(time.Minute, "all hosts are ready", f.AllReady)
		f.change(protectionStory{})
		f.Must(f.awaitVerdict())
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn + `, on-anomaly: Hold, progress-deadline: "60"`))
		for i, kind := range shape {
			if strings.ContainsRune("ST_", kind) {
				f.Hosts[i].PowerCut()
			}
		}
		for range 100 {
			f.tick()
		}
		test(f)
	})
}

func (f *shapedFleet) addHost(i int, kind rune) {
	name := agenttest.ModelHostName(i)
	for n := 10; kind == 'T' && !(protect.Share{Percent: 10}).Includes(name); n++ {
		name = agenttest.ModelHostName(n)
	}
	h := f.Prepare(name, i == 0)
	f.T.Cleanup(func() { f.Must(pod.RemoveTree(h.Dir)) })
	if i == 0 {
		h.Config.Prometheus.URL = f.ServePrometheus(&f.samples)
	}
	h.Config.Node.Labels["selected"] = fmt.Sprint(strings.ContainsRune("sST", kind))
	h.Fake.SetFail("image busybox:none", os.ErrNotExist)
	h.Fake.SetOnStart(func(c runtime.ContainerConfig) { f.unready.Store(c.ID, slices.Contains(c.Env, "IMAGE=unready")) })
	h.Fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
		if fails, _ := f.unready.Load(id); fails == true {
			return 1, nil
		}
		return 0, nil
	})
	f.Hosts = append(f.Hosts, h)
	if kind == 's' {
		f.selected = append(f.selected, h)
	}
	h.Boot()
}

func (f *shapedFleet) change(s protectionStory) {
	if s.recreatesSecret {
		f.Must(f.door.Delete(objects.ResourceSecrets, "default", "login"))
	}
	if s.withdrawsSecret {
		f.Must(f.door.WithdrawSecret("login"))
	}
	if s.recreatesSecret || s.withdrawsSecret {
		f.tickFor(10)
		if slices.Contains(f.containers(), "") {
			f.T.Error("the deletion of the Secret has stopped a pod")
		}
	}
	f.messages = nil
	f.door.Apply(shipConfig(s.config) + fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: login}, type: %[4]q, stringData: {password: %[1]q}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, annotations: {picket.io/wave-check: '%s'}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      hostNetwork: true
      nodeSelector: {selected: "true"}
      volumes: [{name: login, secret: {secretName: login}}]
      containers:
      - name: web
        image: "busybox:%[3]s"
        env: [{name: IMAGE, value: %[3]q}]
        envFrom: [{configMapRef: {name: ship}}]
        volumeMounts: [{name: login, mountPath: /login}]
        readinessProbe: {exec: {command: [ready]}, periodSeconds: 5}
`, s.password, agenttest.CheckQuery, cmp.Or(s.image, "1"), cmp.Or(s.secretType, corev1.SecretTypeOpaque)))
}

func (f *shapedFleet) tick() {
	f.door.After(time.Second)
	for _, h := range f.selected {
		for _, c := range h.Running() {
			f.act(h, c)
		}
	}
}

var crashAfter = regexp.MustCompile(`crash-(\d+s)`)

// act is one second of a daemon, which reads its mounted password all the time.
func (f *shapedFleet) act(h *agenttest.FleetHost, c runtime.ContainerStatus) {
	config := h.Fake.Config(c.ID)
	settings := strings.Join(config.Env, " ")
	for _, m := range config.Mounts {
		if m.Destination == "/login" {
			password, _ := os.ReadFile(filepath.Join(m.Source, "password"))
			settings += " " + string(password)
		}
	}
	if f.onSettings != nil {
		f.onSettings(h, settings)
	}

	if !strings.Contains(settings, "mute") {
		h.Fake.AddSent(c.PodUID, 1000)
	}
	health := "1"
	if strings.Contains(settings, "unhealthy") {
		health = "0"
	}
	if name := h.Config.Node.Name; f.health[name] != health {
		f.health[name] = health
		f.samples.Report(name, health)
	}
	if match := crashAfter.FindStringSubmatch(settings); match != nil {
		if uptime, _ := time.ParseDuration(match[1]); time.Since(c.StartedAt) >= uptime {
			h.Fake.Exit(c.ID, 1)
		}
	}
}

var errNoVerdict = errors.New("picket apply --wait does not end")

// awaitVerdict returns what picket apply --wait would return.
func (f *shapedFleet) awaitVerdict() error {
	for range 480 {
		ds := f.door.DaemonSet("web")
		if f.door.RolledOut() || report.IsDoneWhereReachable(ds, false) {
			return nil
		}
		if err := report.RolloutError(ds); err != nil && verdict.Of(ds).Fails() {
			f.messages = append(f.messages, err.Error())
			return err
		}
		f.tick()
		f.messages = append(f.messages, f.door.Why().Rollout.Message)
		for _, p := range f.door.FleetStatus().Problems {
			f.messages = append(f.messages, p.Message+" "+p.Command)
		}
	}
	return fmt.Errorf("%w: %s", errNoVerdict, f.door.Why().Rollout.Message)
}

// containers returns the IDs of the running containers, for each selected host.
func (f *shapedFleet) containers() (ids []string) {
	for _, h := range f.selected {
		id := ""
		for _, c := range h.Running() {
			id += c.ID
		}
		ids = append(ids, id)
	}
	return ids
}

func (f *shapedFleet) expect(s protectionStory) {
	t := f.T
	before := f.containers()
	began := time.Now()
	f.change(s)
	err := f.awaitVerdict()

	isGood := s.outcome == history.Complete
	if isGood != (err == nil) || errors.Is(err, errNoVerdict) {
		t.Fatalf("the wait ends after %s with %v: %s", time.Since(began), err, f.door.Why().Rollout.Message)
	}
	if isGood && time.Since(began) < 2*time.Minute {
		t.Errorf("the change has passed after %s, without its soak time", time.Since(began))
	}
	if i := slices.IndexFunc(f.messages, otherOutcomes[s.outcome].MatchString); i >= 0 {
		t.Errorf("the outcome is %s, but the user has read: %s", s.outcome, f.messages[i])
	}

	for range 45 {
		f.tick()
	}
	after := f.containers()
	changed := len(slices.DeleteFunc(slices.Clone(after), func(id string) bool { return slices.Contains(before, id) }))
	if (isGood && changed < len(after)) || (!isGood && changed > 1) {
		t.Errorf("%d of %d hosts have lost their containers", changed, len(after))
	}
	if why := f.door.Why().Rollout; s.outcome != history.Halted && int(why.Available) != len(after) {
		t.Errorf("not all pods work: %s", why.Message)
	}
	list, err := f.door.Loop.Changelog.List(t.Context())
	f.Must(err)
	if !slices.ContainsFunc(list.Changes, func(c history.Change) bool { return c.Number == 2 && c.Outcome == s.outcome }) {
		t.Errorf("the history lacks revision 2 with the outcome %s: %+v", s.outcome, list.Changes)
	}
}
