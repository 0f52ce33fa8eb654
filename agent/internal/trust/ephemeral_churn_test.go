package trust

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Names come and go, half of them without a shutdown: 6 in one evening, or with PICKET_SOAK 100 on each of three days. The doors run all
// the time. Certificates are valid for 15 minutes, so all names of a day are forgotten at the next midnight.
func TestEphemeralHostsComeAndGo(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	const validity, lastJoin = 15 * time.Minute, agenttest.OneDay - 80*time.Minute
	days, perDay, interval := 1, 6, time.Minute
	if os.Getenv("PICKET_SOAK") != "" {
		days, perDay, interval = 3, 100, 13*time.Minute
	}
	withEphemeralFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		door, midnight := f.Hosts[0], time.Now().Truncate(agenttest.OneDay)
		f.SkipTime(time.Until(midnight.Add(lastJoin - time.Duration(perDay)*interval)))
		for day := 1; day <= days; day++ {
			image := fmt.Sprintf("busybox:%d", day+1)
			for i := range perDay {
				time.Sleep(time.Until(midnight.Add(lastJoin - time.Duration(perDay-i)*interval)))
				spot := f.AddEphemeral(fmt.Sprintf("spot-%d-%03d", day, i), validity)
				door.Label(spot.Config.Node.Name, "zone", "a")
				f.Within(time.Minute, "it runs its pod", func() bool { return len(spot.Running()) == 1 })
				if i == perDay-1 {
					door.Apply(agenttest.WebOf(image, ""))
					time.Sleep(100 * time.Millisecond) // it acknowledges the update, and then holds it
				}
				if i%2 == 0 {
					spot.PowerOff()
				} else {
					spot.PowerCut()
				}
				f.Hosts = f.Hosts[:2]
			}
			f.RollsOut(2*cluster.EphemeralReapAfter, image, 1)
			expectFleetOf(f, 2, 2*cluster.EphemeralReapAfter)
			t.Logf("day %d, evening: %s", day, stateSize(door))
			midnight = midnight.Add(agenttest.OneDay)
			time.Sleep(time.Until(midnight.Add(5 * time.Minute)))
			expectFleetOf(f, 2, 0)
			t.Logf("day %d, after midnight: %s", day, stateSize(door))
			for _, h := range f.Hosts {
				if found := tracesOf(h, "spot-"); len(found) > 0 {
					t.Errorf("day %d: %s keeps %v", day, h.Config.Node.Name, found)
				}
			}
		}
	})
}

// eachRecord calls visit for every record in the state file.
func eachRecord(h *agenttest.FleetHost, visit func(bucket string, key, value []byte)) {
	h.T.Helper()
	if err := h.Loop.Fleet.DB.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(k, v []byte) error { visit(string(name), k, v); return nil })
		})
	}); err != nil {
		h.T.Fatal(err)
	}
}

func stateSize(h *agenttest.FleetHost) string {
	records, size := 0, 0
	eachRecord(h, func(_ string, k, v []byte) { records, size = records+1, size+len(k)+len(v) })
	file, err := os.Stat(h.Loop.Fleet.DB.Path())
	if err != nil {
		h.T.Fatal(err)
	}
	return fmt.Sprintf("%d hosts in the roster; %d records of %d bytes in a file of %d bytes; %d values in memory",
		len(h.Loop.Fleet.Roster.All()), records, size, file.Size(), searchMemory(h, "spot-").values)
}

// tracesOf counts the occurrences of a text in the state file and in the agent's memory, by bucket or field.
func tracesOf(h *agenttest.FleetHost, text string) map[string]int {
	found := searchMemory(h, text).found
	eachRecord(h, func(bucket string, k, v []byte) {
		if bytes.Contains(k, []byte(text)) || bytes.Contains(v, []byte(text)) {
			found["bucket "+bucket]++
		}
	})
	return found
}

// memorySearch visits everything that picket's and Kubernetes' types hold, so that it also covers maps that are added later.
type memorySearch struct {
	text    string
	visited map[visitedPointer]bool
	found   map[string]int
	values  int
}

// boundedCaches may name forgotten hosts: the last changes for watches, and the view of the last plan.
var boundedCaches = []string{"api.history.changes", "specs.Entry.Common"}

type visitedPointer struct {
	address uintptr
	kind    reflect.Type
}

func searchMemory(h *agenttest.FleetHost, text string) *memorySearch {
	h.Quiet()
	s := &memorySearch{text: text, visited: map[visitedPointer]bool{}, found: map[string]int{}}
	s.visit(reflect.ValueOf(h.Loop), "")
	return s
}

func (s *memorySearch) visit(v reflect.Value, field string) {
	s.values++
	switch v.Kind() {
	case reflect.String:
		s.check(v.String(), field)
	case reflect.Pointer:
		if at := (visitedPointer{v.Pointer(), v.Type()}); !v.IsNil() && !s.visited[at] {
			s.visited[at] = true
			s.visit(v.Elem(), field)
		}
	case reflect.Interface:
		s.visit(v.Elem(), field)
	case reflect.Map:
		for key, value := range v.Seq2() {
			s.visit(key, field)
			s.visit(value, field)
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			for i := range v.Len() {
				s.visit(v.Index(i), field)
			}
		} else if v.Kind() == reflect.Slice {
			s.check(string(v.Bytes()), field)
		}
	case reflect.Struct:
		s.visitStruct(v, field)
	}
}

func (s *memorySearch) visitStruct(v reflect.Value, field string) {
	path := v.Type().PkgPath()
	own := strings.HasPrefix(path, "github.com/picketd/") && !strings.HasSuffix(path, "test")
	if !own && path != "" && !strings.HasPrefix(path, "k8s.io/api") {
		return
	}
	for i := range v.NumField() {
		if own {
			field = v.Type().String() + "." + v.Type().Field(i).Name
		}
		if !slices.Contains(boundedCaches, field) {
			s.visit(v.Field(i), field)
		}
	}
}

func (s *memorySearch) check(value, field string) {
	if strings.Contains(value, s.text) {
		s.found[field]++
	}
}
