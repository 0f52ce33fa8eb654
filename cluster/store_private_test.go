package cluster

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// needs is who needs which private objects. Keys that begin with Secret/ are private once it is on.
type needs struct {
	mu    sync.Mutex
	on    bool
	hosts map[string]bool // "node key"
}

func (n *needs) set(node, key string, needed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[node+" "+key] = needed
}

func (n *needs) has(node, key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.hosts[node+" "+key]
}

func (n *needs) turnOn() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.on = true
}

func (n *needs) of(a *agent) Privacy {
	return Privacy{
		Private: func(key string) bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return n.on && strings.HasPrefix(key, "Secret/")
		},
		Door: func() bool { return a.door }, Needs: func(key string) bool { return n.has(a.name, key) }, May: n.has,
	}
}

// withPrivacy runs a fleet of two doors and four plain hosts, in which Secrets are private.
func withPrivacy(t *testing.T, on bool, f func(t *testing.T, f *agents, n *needs, doors, plain []*agent)) {
	t.Helper()
	withAgents(t, 1, lossless, func(t *testing.T, fleet *agents) {
		n := &needs{on: on, hosts: map[string]bool{}}
		fleet.privacy = n.of
		var doors, plain []*agent
		for i := range 6 {
			a := fleet.add(fmt.Sprintf("host-%02d", i), i == 0 || i == 5, fleet.list...)
			if a.door {
				doors = append(doors, a)
			} else {
				plain = append(plain, a)
			}
		}
		fleet.within(settles, "they meet", fleet.met)
		f(t, fleet, n, doors, plain)
	})
}

// diskHolds reports whether a text is in a host's state file.
func (a *agent) diskHolds(text string) bool {
	a.f.t.Helper()
	b, err := os.ReadFile(a.db.Path())
	if err != nil {
		a.f.t.Fatal(err)
	}
	return bytes.Contains(b, []byte(text))
}

func (a *agent) withholds(key string) bool {
	o, ok := a.store.Get(key)
	return ok && o.Withheld && len(o.Body) == 0
}

func TestContentsReachThoseThatNeedThem(t *testing.T) {
	const key = "Secret/default/login"
	withPrivacy(t, true, func(t *testing.T, f *agents, n *needs, doors, plain []*agent) {
		user, other := plain[0], plain[1]
		n.set(user.name, key, true)
		doors[0].mustPut(key, "sesame-1")
		took := f.within(time.Second, "it is where it is needed", func() bool {
			return doors[1].has(key, "sesame-1") && user.has(key, "sesame-1") && other.withholds(key) && alike(f.list)
		})
		t.Logf("after %s", took)
		doors[1].mustPut(key, "sesame-2")
		f.within(time.Second, "the next version too", func() bool {
			if !user.has(key, "sesame-1") && !user.has(key, "sesame-2") {
				t.Error("the old content is gone before the new one has come")
			}
			return user.has(key, "sesame-2") && doors[0].has(key, "sesame-2") && alike(f.list)
		})
		for _, a := range plain[1:] {
			if a.diskHolds("sesame") {
				t.Errorf("%s has the content on its disk", a.name)
			}
		}
		n.set(other.name, key, true)
		other.r.FetchContents()
		f.within(time.Second, "it comes when it is needed later", func() bool { return other.has(key, "sesame-2") })
		n.set(user.name, key, false)
		if shed, err := user.store.Shed(); err != nil || len(shed) != 1 || !user.withholds(key) {
			t.Errorf("shed %d: %v", len(shed), err)
		}
		doors[0].mustPutDeleted(key)
		f.within(time.Second, "it is deleted everywhere", func() bool {
			return f.everyone(func(a *agent) bool { o, ok := a.store.Get(key); return ok && o.Deleted }) && alike(f.list)
		})
	})
}

func TestContentsAreNotGivenToOthers(t *testing.T) {
	const key = "Secret/default/login"
	withPrivacy(t, true, func(t *testing.T, f *agents, n *needs, doors, plain []*agent) {
		thief := plain[2]
		doors[0].mustPut(key, "sesame-1")
		f.within(time.Second, "all know of it", func() bool { return alike(f.list) })
		own := thief.store.privacy
		own.Needs = func(string) bool { return true } // it says so, and the doors know better
		thief.store.KeepPrivate(own)
		thief.r.FetchContents()
		time.Sleep(time.Minute)
		if !thief.withholds(key) || thief.diskHolds("sesame") {
			t.Error("a host that does not need a Secret has it")
		}
		doors[0].mustPut(key, "sesame-2")
		f.within(time.Minute, "its version is known there all the same", func() bool { return alike(f.list) })
		if !thief.withholds(key) {
			t.Error("it has the next version")
		}
	})
}

// The door that wrote a new version is lost with its disk before anybody has fetched the content. The others use the content that they
// have, for as long as it takes, and the next write counts.
func TestALostContentReplacesNone(t *testing.T) {
	const key = "Secret/default/login"
	withPrivacy(t, true, func(t *testing.T, f *agents, n *needs, doors, plain []*agent) {
		user := plain[0]
		n.set(user.name, key, true)
		doors[0].mustPut(key, "sesame-1")
		f.within(time.Second, "it is where it is needed", func() bool { return user.has(key, "sesame-1") && doors[1].has(key, "sesame-1") })
		stored, err := doors[0].store.PutAll([]Write{{Key: key, Body: []byte("sesame-2"), Hash: hashOf("sesame-2")}})
		if err != nil {
			t.Fatal(err)
		}
		doors[0].stop()
		f.list = slices.DeleteFunc(f.list, func(a *agent) bool { return a == doors[0] })
		if changed, refused := take(plain[3].store, stored[0].withoutContent()); changed != 1 || refused != 0 {
			t.Fatalf("a host that does not need it: changed %d, refused %d", changed, refused)
		}
		plain[3].r.Tell(stored)
		time.Sleep(10 * time.Minute)
		if !user.has(key, "sesame-1") || !doors[1].has(key, "sesame-1") {
			t.Error("a version without its content has replaced the one that is in use")
		}
		doors[1].mustPut(key, "sesame-3")
		f.within(time.Minute, "the next one is everywhere", func() bool { return user.has(key, "sesame-3") && alike(f.list) })
	})
}

// A door that has lost its disk gets the contents back, from whoever has them.
func TestADoorGetsAllContentsBack(t *testing.T) {
	const key = "Secret/default/login"
	withPrivacy(t, true, func(t *testing.T, f *agents, n *needs, doors, plain []*agent) {
		n.set(plain[0].name, key, true)
		doors[0].mustPut(key, "sesame-1")
		f.within(time.Second, "it is where it is needed", func() bool { return plain[0].has(key, "sesame-1") && doors[1].has(key, "sesame-1") })
		for _, a := range doors {
			a.stop()
		}
		f.list = plain
		door := f.add("host-09", true, plain[3])
		f.within(time.Minute, "a new door has it from a plain host", func() bool { return door.has(key, "sesame-1") })
	})
}

// While the fleet's releases change, objects are readable at first. Doors write them anew, and the others lose them.
func TestObjectsBecomePrivate(t *testing.T) {
	const key = "Secret/default/login"
	withPrivacy(t, false, func(t *testing.T, f *agents, n *needs, doors, plain []*agent) {
		n.set(plain[0].name, key, true)
		doors[0].mustPut(key, "sesame")
		f.within(time.Second, "all have it", func() bool { return f.everyone(func(a *agent) bool { return a.has(key, "sesame") }) })
		n.turnOn()
		if orphans := doors[0].store.Orphans(); len(orphans) != 1 || orphans[0] != key {
			t.Fatalf("the orphans are %v", orphans)
		}
		resigned, err := doors[0].store.Resign(key)
		if err != nil {
			t.Fatal(err)
		}
		doors[0].r.Tell(resigned)
		f.within(time.Second, "only those that need it have it", func() bool {
			return doors[1].has(key, "sesame") && plain[0].has(key, "sesame") && plain[1].withholds(key) && plain[2].withholds(key) && alike(f.list)
		})
		late := f.add("late", false, plain[1])
		f.within(settles, "a late host gets it without the content", func() bool { return late.withholds(key) && alike(f.list) })
	})
}

// The content of the record that is here is taken without another look at its signer. Nothing else of that record may differ.
func TestOnlyTheSameRecordIsCompleted(t *testing.T) {
	yes := func(string) bool { return true }
	from, to := newStore(t), newStore(t)
	from.KeepPrivate(Privacy{Private: yes, Door: func() bool { return true }, Needs: yes})
	put(t, from, Write{Key: "Secret/a", Body: []byte("sesame"), Hash: hashOf("a")})
	whole, _ := from.Get("Secret/a")
	if to.completesStored(whole) {
		t.Error("nothing of it is here")
	}
	if _, err := to.Merge(whole.withoutContent()); err != nil {
		t.Fatal(err)
	}
	forged := whole
	forged.Author = "mallory"
	if !to.completesStored(whole) || to.completesStored(forged) {
		t.Errorf("the same record: %t; another author: %t", to.completesStored(whole), to.completesStored(forged))
	}
}

// What was readable in the state file is overwritten when it is withheld, also after a restart.
func TestDeletedContentsAreOverwritten(t *testing.T) {
	s := newStore(t)
	for i := range 200 {
		put(t, s, Write{Key: fmt.Sprint("Secret/", i), Body: []byte(fmt.Sprint(strings.Repeat("x", i*37), "sesame")), Hash: hashOf(fmt.Sprint(i))})
	}
	private, door := true, true
	privacy := Privacy{Private: func(string) bool { return private }, Door: func() bool { return door }, Needs: func(string) bool { return false }}
	s.KeepPrivate(privacy)
	for _, o := range s.All() {
		if _, err := s.Resign(o.Key); err != nil {
			t.Fatal(err)
		}
	}
	door = false
	if _, err := s.Shed(); err != nil {
		t.Fatal(err)
	}
	holds := func() int {
		b, err := os.ReadFile(s.path)
		if err != nil {
			t.Fatal(err)
		}
		return bytes.Count(b, []byte("sesame"))
	}
	if holds() == 0 {
		t.Fatal("nothing is left to overwrite: the test shows nothing")
	}
	s = openStore(t, s.db)
	s.KeepPrivate(privacy)
	size := fileSize(t, s.path)
	if err := s.Scrub(); err != nil {
		t.Fatal(err)
	}
	if n := holds(); n > 0 {
		t.Errorf("%d contents are still readable", n)
	}
	if now := fileSize(t, s.path); now > 2*size {
		t.Errorf("the file has grown from %d to %d bytes", size, now)
	}
	if len(s.All()) != 200 {
		t.Errorf("%d objects are left", len(s.All()))
	}
}

func fileSize(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}
