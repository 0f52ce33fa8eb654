package api_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	goruntime "runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// The most that one request may allocate, garbage included, in server and client together. The heap at any moment is smaller.
const (
	viewerCap = 64 << 20
	writerCap = 512 << 20
)

// entry is a route with an object that exists.
type entry struct {
	route
	kind string // the JSON fields apiVersion and kind
}

// entries returns every verb of every resource in discovery, and every other path of the access table.
func entries(t testing.TB, admin *client) (all []entry) {
	for _, r := range routes(t, admin) {
		group, _, _ := strings.Cut(strings.Split(r.path, "/namespaces/none/")[0], "/"+strings.Split(r.what, "/")[0])
		var served metav1.APIResourceList
		if err := json.Unmarshal([]byte(admin.do("GET", group, "", "").body), &served); err != nil {
			t.Fatal(err)
		}
		e := entry{route: r}
		for _, resource := range served.APIResources {
			if resource.Name == r.what {
				e.kind = fmt.Sprintf(`"apiVersion":%q,"kind":%q`, served.GroupVersion, resource.Kind)
			}
		}
		name := cmp.Or(map[string]string{"pods": "web-x2z4k", "nodes": "host-01"}[strings.Split(r.what, "/")[0]], "web")
		e.path = strings.NewReplacer("/none/", "/default/", "/x", "/"+name).Replace(r.path)
		all = append(all, e)
	}
	for row := range strings.Lines(access) {
		if cells := strings.Fields(row); len(cells) > 0 && strings.HasPrefix(row, "/") {
			for _, method := range cells[1 : len(cells)-1] {
				all = append(all, entry{route{cells[0], method, method, cells[0]}, `"kind":"Status"`})
			}
		}
	}
	return append(all, entry{route{"nodes", "create", "POST", "/api/v1/nodes"}, `"kind":"Node"`}) // not in discovery, but it reads a body
}

// accepts reports whether a request to the entry can have a body of this type. Without a type it is about queries.
func (e entry) accepts(media string) bool {
	if media == "" {
		return e.method != "PUT" && e.method != "PATCH"
	}
	return e.method != "GET" && strings.Contains(media, "patch") == (e.method == "PATCH")
}

// target is a server whose requests are measured.
type target struct {
	entries       []entry
	viewer, admin *client
	reset         func()
}

func newTarget(t testing.TB) *target {
	h := apitest.Start(t, func(o *api.Options) {
		o.Backups, o.Images, o.Revocations = apitest.Backups{}, &apitest.Images{}, &apitest.Revocations{}
	})
	populate(t, h)
	g := &target{viewer: newClient(t, h, "v", apitest.Viewers), admin: newClient(t, h, "a", apitest.Admins), reset: fuzzObjects(t, h)}
	g.entries = entries(t, g.admin)
	node, _ := h.Cache.Get(apitest.Nodes, "", "host-01")
	objects := g.reset
	g.reset = func() { objects(); h.Cache.Set(apitest.Nodes, node.DeepCopyObject().(cache.Object)) }
	return g
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// send makes a request as viewer and as admin. It fails if one exceeds its cap or is answered with an internal error, as after a panic.
func (g *target) send(t *testing.T, e entry, media string, p payload) {
	t.Helper()
	name := fmt.Sprintf("%s %s as %q, %s", e.method, e.path, media, p.name)
	body := strings.Replace(p.body, "KIND", e.kind, 1)
	path, query, _ := strings.Cut(e.path, "?")
	for _, caller := range []struct {
		*client
		role string
		cap  uint64
	}{{g.viewer, "viewer", viewerCap}, {g.admin, "admin", writerCap}} {
		g.reset()
		req, err := http.NewRequestWithContext(t.Context(), e.method, caller.url+path+"?fieldManager=a&force&"+query+"&"+p.query, strings.NewReader(body))
		if err != nil {
			return // the mutated query is not a URL
		}
		if media != applyPatch {
			req.URL.RawQuery = strings.Replace(req.URL.RawQuery, "&force", "", 1)
		}
		req.Header.Set("Content-Type", media)
		began := time.Now()
		code, text, used := measure(name, func() (*http.Response, error) { return caller.http.Do(req) })
		if took := time.Since(began); used > caller.cap/4 || took > time.Second {
			t.Logf("%s, %s: %d, %d MiB, %s", name, caller.role, code, used>>20, took.Round(time.Millisecond))
		}
		if used > caller.cap || code == http.StatusInternalServerError || code == 0 && p.query == "" {
			t.Errorf("%s, %s: %d MiB allocated, at most %d allowed: %d %s", name, caller.role, used>>20, caller.cap>>20, code, text)
		}
	}
}

// measure returns the beginning of a response and the bytes allocated until then. A handler cannot be stopped, so measure ends the process
// before a request takes the machine's memory.
func measure(name string, do func() (*http.Response, error)) (code int, text string, used uint64) {
	before, done := allocated(), make(chan struct{})
	defer close(done)
	go func() {
		for tick := time.Tick(20 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			var stats goruntime.MemStats
			if goruntime.ReadMemStats(&stats); stats.HeapAlloc > 4*writerCap {
				panic(name + ": the heap is growing without limit")
			}
		}
	}()
	res, err := do()
	if err != nil {
		return 0, err.Error(), allocated() - before
	}
	defer res.Body.Close()
	var start []byte
	if res.StatusCode >= http.StatusBadRequest { // a watch does not end
		start, _ = io.ReadAll(io.LimitReader(res.Body, 300))
	}
	return res.StatusCode, string(start), allocated() - before
}

// Every payload goes to the routes with the most handling, and every other route gets some of them. With PICKET_SOAK=1 every route gets all.
func TestRequestsStayBelowTheMemoryCap(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // measure also watches the size of the heap
	g, soak := newTarget(t), os.Getenv("PICKET_SOAK") != ""
	all := payloads()
	for i, e := range g.entries {
		full := soak || e.what == "daemonsets" && slices.Contains([]string{"create", "patch", "list"}, e.verb) ||
			slices.Contains([]string{"selfsubjectaccessreviews", "/picket.io/v1/backup", "/picket.io/v1/images/pull"}, e.what)
		for _, p := range all {
			if !full && !slices.Contains([]string{"aliases of a long text", "a tiny quantity", "a quantity in protobuf", "invalid values of a label selector"}, p.name) {
				continue
			}
			if len(p.media) == 0 {
				p.media = []string{""}
			}
			for _, media := range p.media {
				if e.accepts(media) {
					g.send(t, g.entries[i], media, p)
				}
			}
		}
	}
}

// mutate changes a text in a few places. It often repeats a part, because that is how inputs become expensive.
func mutate(random *rand.Rand, text string) string {
	tokens := []string{"{}", "[", "]", "{", "}", ",", ":", `"`, "null", "&a ", "*a", "<<: ", "!!binary ", "1e-999999999", "-", "\n", "\x00", "\xff", `"$patch":"replace",`}
	for range 1 + random.IntN(3) {
		from := random.IntN(len(text) + 1)
		to := min(len(text), from+random.IntN(40))
		if next := strings.IndexByte(text[from:], ','); next >= 0 && random.IntN(2) == 0 { // a whole item keeps the syntax valid
			from += next + 1
			to = from + strings.IndexByte(text[from:], ',') + 1
		}
		part := ""
		switch random.IntN(4) {
		case 0:
			part = tokens[random.IntN(len(tokens))]
		case 1, 2:
			part = strings.Repeat(text[from:to], min(1<<random.IntN(17), (1<<20)/(to-from+1)))
		}
		text = text[:from] + part + text[to:]
	}
	return text
}

// seeds returns small valid requests, and with PICKET_SOAK=1 the payloads too.
func seeds() (all []payload) {
	for _, r := range fuzzSeeds() {
		_, query, _ := strings.Cut(r.target, "?")
		if media, ok := strings.CutPrefix(r.headers, "Content-Type: "); ok {
			all = append(all, payload{media: []string{media}, body: r.body})
		} else if query != "" && !strings.Contains(query, "watch") {
			all = append(all, payload{query: query})
		}
	}
	all = append(all, payload{media: []string{asJSON, asYAML, merge, strategic, applyPatch}, body: withMetadata(`"labels":{"a":"b","c":"d"},"finalizers":["a/b","a/c","a/d"]`)})
	if os.Getenv("PICKET_SOAK") != "" {
		all = append(all, payloads()...)
	}
	return all
}

// FuzzMemory sends a mutated request to a route. Its corpus has every route; with PICKET_SOAK=1 it has each 200 times, from PICKET_SEED or
// a random seed. The mutations need no instrumented build.
func FuzzMemory(f *testing.F) {
	longtest.SkipIfShort(f)
	g, all := newTarget(f), seeds()
	rounds, first := uint64(2), uint64(0)
	if os.Getenv("PICKET_SOAK") != "" {
		rounds, first = 200, rand.Uint64N(1<<32)
	}
	if seed, err := strconv.ParseUint(os.Getenv("PICKET_SEED"), 10, 64); err == nil {
		first = seed
	}
	for round := range rounds {
		for i := range g.entries {
			f.Add(uint(i), first+round)
		}
	}
	f.Fuzz(func(t *testing.T, route uint, seed uint64) {
		e, random := g.entries[route%uint(len(g.entries))], rand.New(rand.NewPCG(seed, uint64(route)))
		for {
			p, media := all[random.IntN(len(all))], ""
			if len(p.media) > 0 {
				media = p.media[random.IntN(len(p.media))]
			}
			if !e.accepts(media) {
				continue
			}
			if p.name = fmt.Sprint("PICKET_SEED=", seed); media == "" {
				p.query = mutate(random, p.query)
				p.query = p.query[:min(len(p.query), 60<<10)]
			} else {
				p.body = mutate(random, strings.Replace(p.body, "KIND", e.kind, 1))
			}
			g.send(t, e, media, p)
			return
		}
	})
}

// A viewer cannot send large bodies, and a client's large writes are processed one at a time without blocking other clients.
func TestConcurrentLargeBodies(t *testing.T) { simtest.Run(t, testConcurrentLargeBodies) }

func testConcurrentLargeBodies(t *testing.T) {
	const requests = 20 // their bodies exceed a client's share
	h := startOnPipes(t)
	entered, proceed := make(chan struct{}, requests), make(chan struct{})
	h.Backend.OnWrite = func(w cache.Write) error {
		if w.Author == "greedy" {
			entered <- struct{}{}
			<-proceed
		}
		return nil
	}
	body := `{"metadata":{"generateName":"a-"},"data":{"a":"b"}}` + strings.Repeat(" ", 1<<20)
	if a := h.client(t, "h2", "v", apitest.Viewers).do("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", asJSON, body[:100_000]); a.code != http.StatusRequestEntityTooLarge {
		t.Errorf("a viewer: %d %s", a.code, a.body)
	}
	greedy, codes := h.client(t, "h2", "greedy", apitest.Admins), make(chan int, requests)
	for range requests {
		go func() {
			a, _ := greedy.until(t.Context(), "POST", inDefault+"/configmaps", body)
			codes <- a.code
		}()
	}
	for writing, refused := 0, false; writing == 0 || !refused; {
		select {
		case <-entered:
			if writing++; writing > 1 {
				t.Error("two large bodies of one client are processed at once")
				refused = true
			}
		case code := <-codes:
			if refused = true; code != http.StatusTooManyRequests {
				t.Errorf("a request beyond the share: %d", code)
			}
		}
	}
	if a := h.client(t, "h2", "modest", apitest.Admins).do("POST", inDefault+"/configmaps", asJSON, body); a.code != http.StatusCreated {
		t.Errorf("another client: %d %s", a.code, a.body)
	}
	close(proceed)
}
