package filesync_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// A repository gets random commits, which reach two doors in any order, late, half-finished or not at all. Whenever both doors have the
// newest commit, the fleet runs what the files say. A door whose files end up unchanged changes nothing.
func TestFilesModel(t *testing.T) {
	longtest.SkipIfShort(t)
	seed := simtest.Seed(t)
	for sequence := range uint64(longtest.Size(4, 200)) {
		t.Run(fmt.Sprint(sequence), func(t *testing.T) {
			withGitFleet(t, 2, func(_ *testing.T, f *gitFleet) {
				f.put("web.yaml", "")
				m := &filesModel{gitFleet: f, random: rand.New(rand.NewPCG(seed, sequence)), commits: []fileTree{{}}, has: map[*agenttest.GitHost]int{}}
				for range 20 {
					m.commit()
					m.pushToSome()
					if m.oneIn(2) {
						m.disturb()
					}
					if m.oneIn(2) {
						m.pushToAll()
						m.checkObjects()
					}
				}
				m.pushToAll()
				m.checkObjects()
				m.checkPods()
			})
		})
	}
}

var (
	treeObjects = []string{"web", "one", "two"} // a DaemonSet and two ConfigMaps
	treeFiles   = []string{"a.yaml", "b.yaml", "c.yaml", "d.yaml"}
)

// fileTree is the content of a commit, by the name of the object.
type fileTree map[string]treeEntry

type treeEntry struct {
	file    string
	version int
}

func (tree fileTree) texts() map[string]string {
	texts := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		e := tree[name]
		text := fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {key-%d: set}}\n", name, e.version)
		if name == "web" {
			text = agenttest.WebOf(fmt.Sprint("busybox:", e.version), "")
		}
		texts[e.file] += "---\n" + text
	}
	return texts
}

type filesModel struct {
	*gitFleet
	random  *rand.Rand
	commits []fileTree
	has     map[*agenttest.GitHost]int // the index of each door's commit
}

func (m *filesModel) oneIn(n int) bool { return m.random.IntN(n) == 0 }

func (m *filesModel) oneOf(list []string) string { return list[m.random.IntN(len(list))] }

func (m *filesModel) head() int { return len(m.commits) - 1 }

func (m *filesModel) shuffledDoors() []*agenttest.GitHost {
	first := m.random.IntN(2)
	return []*agenttest.GitHost{m.doors[first], m.doors[1-first]}
}

// commit reverts up to three commits, or makes up to three changes.
func (m *filesModel) commit() {
	tree := maps.Clone(m.commits[m.head()])
	if m.head() > 3 && m.oneIn(3) {
		tree = m.commits[m.head()-1-m.random.IntN(3)]
	} else {
		for range 1 + m.random.IntN(3) {
			m.change(tree)
		}
	}
	m.commits = append(m.commits, tree)
	m.T.Logf("commit %d: %v", m.head(), tree)
}

func (m *filesModel) change(tree fileTree) {
	name, file, version := m.oneOf(treeObjects), m.oneOf(treeFiles), 1+m.random.IntN(5)
	old, exists := tree[name]
	switch kind := m.random.IntN(8); {
	case !exists:
		tree[name] = treeEntry{file, version}
	case kind < 3:
		tree[name] = treeEntry{old.file, version}
	case kind < 5: // splits the file, or moves the object to another file
		tree[name] = treeEntry{file, old.version}
	case kind < 7: // renames the file, or merges it into another file
		for other, e := range tree {
			if e.file == old.file {
				tree[other] = treeEntry{file, e.version}
			}
		}
	default:
		delete(tree, name)
	}
}

// pushToSome gives each door the newest commit, an earlier commit that it has missed, or nothing.
func (m *filesModel) pushToSome() {
	for _, h := range m.shuffledDoors() {
		switch m.random.IntN(4) {
		case 0:
		case 1:
			m.push(h, m.has[h]+1+m.random.IntN(m.head()-m.has[h]))
		default:
			m.push(h, m.head())
		}
	}
}

func (m *filesModel) pushToAll() {
	for _, h := range m.shuffledDoors() {
		if m.has[h] != m.head() {
			m.push(h, m.head())
		}
	}
}

// fileStep writes a file, or removes it.
type fileStep struct {
	name, text string
	removes    bool
}

// push copies a commit to a door. The agent may be down meanwhile, or scan or restart between any two steps.
func (m *filesModel) push(h *agenttest.GitHost, commit int) {
	steps := m.stepsOf(m.commits[m.has[h]].texts(), m.commits[commit].texts())
	m.has[h] = commit
	isDown := m.oneIn(8)
	m.T.Logf("%s gets commit %d; down: %t", h.Config.Node.Name, commit, isDown)
	if isDown {
		h.Kill()
	}
	for _, step := range steps {
		m.execute(h, step)
		if !isDown && m.oneIn(3) {
			m.scanOrRestart(h)
		}
	}
	if isDown {
		m.start(h)
	}
	m.scan(h)
}

// stepsOf orders the steps as one of the tools does that copy files.
func (m *filesModel) stepsOf(before, after map[string]string) []fileStep {
	var writes, removals, rewrites []fileStep
	for _, name := range treeFiles {
		switch text := after[name]; {
		case text == before[name]:
		case text == "":
			removals = append(removals, fileStep{name: name, removes: true})
		default:
			writes = append(writes, fileStep{name: name, text: text})
			rewrites = append(rewrites, fileStep{name: name, removes: before[name] != "" && m.oneIn(2)}, fileStep{name: name, text: text})
		}
	}
	switch m.random.IntN(3) {
	case 0: // Ansible, rsync --delete-after
		return slices.Concat(writes, removals)
	case 1: // rsync --delete
		return slices.Concat(removals, writes)
	default: // git removes each file before it writes the file, and cp empties it
		return slices.Concat(removals, rewrites)
	}
}

func (m *filesModel) execute(h *agenttest.GitHost, step fileStep) {
	m.T.Logf("  %s: %d bytes; removed: %t", step.name, len(step.text), step.removes)
	if step.removes {
		h.Set(step.name, "")
	} else {
		writeFile(h, step.name, step.text)
	}
}

func (m *filesModel) scan(h *agenttest.GitHost) {
	m.T.Log("  scan")
	scan(h)
	m.Within(time.Minute, "the doors have the same objects", m.SameStores)
}

func (m *filesModel) start(h *agenttest.GitHost) {
	m.T.Log("  start")
	h.Boot()
	m.Within(time.Minute, "the doors are ready", m.AllReady)
	m.Within(time.Minute, "the doors have the same objects", m.SameStores)
}

func (m *filesModel) scanOrRestart(h *agenttest.GitHost) {
	if m.oneIn(6) {
		h.Kill()
		m.start(h)
	}
	m.scan(h)
}

// disturb empties or removes a file of a door for a moment. The door may have an old commit.
func (m *filesModel) disturb() {
	h := m.shuffledDoors()[0]
	texts := m.commits[m.has[h]].texts()
	if len(texts) == 0 {
		return
	}
	m.T.Logf("%s loses a file for a moment", h.Config.Node.Name)
	name, before := m.oneOf(slices.Sorted(maps.Keys(texts))), m.stored()
	m.execute(h, fileStep{name: name, removes: m.oneIn(2)})
	m.scanOrRestart(h)
	m.execute(h, fileStep{name: name, text: texts[name]})
	m.scanOrRestart(h)
	if after := m.stored(); !maps.Equal(after, before) {
		m.T.Fatalf("an unchanged file has changed the fleet from %v to %v", before, after)
	}
}

// stored returns the image of the DaemonSet, and the keys of each ConfigMap.
func (m *filesModel) stored() map[string]string {
	h, stored := m.doors[0], map[string]string{}
	for _, name := range treeObjects {
		if o, ok := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", name); ok {
			stored[name] = fmt.Sprint(slices.Sorted(maps.Keys(o.(*corev1.ConfigMap).Data)))
		}
	}
	if has(h, agenttest.WebKey) {
		stored["web"] = webImage(h)
	}
	return stored
}

// checkObjects compares the fleet with the newest commit. An object that is in no file stays until it is pruned.
func (m *filesModel) checkObjects() {
	want := map[string]string{}
	for name, e := range m.commits[m.head()] {
		want[name] = fmt.Sprintf("[key-%d]", e.version)
		if name == "web" {
			want[name] = fmt.Sprint("busybox:", e.version)
		}
	}
	prunes := m.oneIn(4)
	if prunes {
		m.T.Log("prune")
		h := m.shuffledDoors()[0]
		_, err := h.A.Pruner.Prune(m.T.Context(), prune.Request{User: "ana"})
		h.Must(err)
		m.scan(h)
	}
	got := m.stored()
	if !prunes {
		maps.DeleteFunc(got, func(name, _ string) bool { return want[name] == "" })
	}
	if !maps.Equal(got, want) {
		m.T.Fatalf("the fleet has %v, and the files say %v", got, want)
	}
}

func (m *filesModel) checkPods() {
	e, exists := m.commits[m.head()]["web"]
	if !exists {
		return
	}
	h, image := m.doors[0], fmt.Sprint("busybox:", e.version)
	m.Within(5*time.Minute, "both hosts run "+image, func() bool {
		isOther := func(p *corev1.Pod) bool { return p.Spec.Containers[0].Image != image }
		return h.WebReady(2, 2) && !slices.ContainsFunc(h.Pods(), isOther)
	})
}
