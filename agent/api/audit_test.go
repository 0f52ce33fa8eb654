package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

// auditLog takes a server's log and shows its audit lines.
type auditLog struct {
	mu   sync.Mutex
	text bytes.Buffer
	more chan struct{} // closed by the next line; nil when nobody waits
}

func (l *auditLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.more != nil {
		close(l.more)
		l.more = nil
	}
	return l.text.Write(p)
}

func (l *auditLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *auditLog) configure(o *api.Options) { o.Logger = slog.New(slog.NewJSONHandler(l, nil)) }

// line is what an audit line says.
type line struct {
	Msg, User, As, Via, Verb, Resource, Namespace, Name, Path, Container, Command, Hosts, Image, Error string

	Code     int
	Seconds  *float64 // of a stream that has ended
	ExitCode *int
	DryRun   bool
	From     struct {
		Address, User, Process string
		UID, PID               int
	}
}

func (l line) String() string {
	what := l.Resource
	if l.Path != "" {
		what = l.Path
	}
	text := fmt.Sprint(l.User, " ", l.As, " ", l.Via, " ", l.Verb, " ", what, " ", l.Namespace, " ", l.Name, " ", l.Container, " ", l.Command, " ", l.Code)
	if l.DryRun {
		text += " dry run"
	}
	if l.Seconds != nil {
		text += " ended"
	}
	if l.ExitCode != nil {
		text += fmt.Sprint(" exit ", *l.ExitCode)
	}
	return strings.Join(strings.Fields(text), " ")
}

// take returns the lines so far and forgets them. It waits for as many as there should be: the end of a stream is written after its
// client has gone.
func (l *auditLog) take(t *testing.T, want int) []line {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		var lines []line
		for text := range bytes.Lines(l.text.Bytes()) {
			var entry line
			if err := json.Unmarshal(text, &entry); err != nil {
				t.Fatal(err)
			}
			if entry.Msg == "audit" {
				lines = append(lines, entry)
			}
		}
		if len(lines) >= want {
			l.text.Reset()
			return lines
		}
		more := make(chan struct{})
		l.more = more
		l.mu.Unlock()
		select {
		case <-more:
		case <-time.After(20 * time.Second):
			l.mu.Lock()
			t.Fatalf("%d lines do not come: %v", want, lines)
		}
		l.mu.Lock()
	}
}

// Who changed what, from where, through which door, and what came of it: on the host that was asked, and on the one that did it.
func TestAudit(t *testing.T) {
	logs := map[string]*auditLog{"host-01": {}, "host-02": {}, "host-03": {}}
	f := startFleet(t, func(o *api.Options) { logs[o.NodeName].configure(o) })
	h := f.Host("host-01")
	alice, olga := h.Kubectl(t, "alice", apitest.Admins), h.Kubectl(t, "olga", apitest.Operators)
	for _, tt := range []struct {
		k       *apitest.Kubectl
		args    string
		asked   []string // lines of host-01
		carried []string // lines of host-02
	}{
		{alice, "create cm settings", []string{"alice create configmaps default settings 201"}, nil},
		{alice, "create cm settings", []string{"alice create configmaps default settings 409"}, nil},
		{alice, "label cm settings a=b", []string{"alice patch configmaps default settings 200"}, nil},
		{olga, "label cm settings a=c --overwrite", []string{"olga patch configmaps default settings 403"}, nil},
		{alice, "label cm settings a=c --overwrite --dry-run=server", nil, nil},
		{alice, "delete cm settings --dry-run=server", nil, nil},
		{alice, "delete cm --all", []string{"alice delete configmaps default settings 200"}, nil},
		{alice, "get pods", nil, nil},
		{alice, "auth can-i create ds", nil, nil},
		{alice, "logs web-2", nil, nil},
		{
			alice, "exec web-2 -c main -- tell secret",
			[]string{"alice create pods/exec default web-2 main tell 101", "alice create pods/exec default web-2 main tell 101 ended"},
			[]string{"alice host-01 create pods/exec default web-2 main tell 101", "alice host-01 create pods/exec default web-2 main tell 101 ended"}, // there is no exec in this test
		},
		// kubectl tries it once more without WebSocket.
		{olga, "exec web-2 -- tell", []string{"olga create pods/exec default web-2 main tell 403", "olga create pods/exec default web-2 main tell 403"}, nil},
		{olga, "delete pod web-2", []string{"olga delete pods default web-2 200"}, []string{"olga host-01 delete pods default web-2 200"}},
	} {
		tt.k.Try("", strings.Split(tt.args, " ")...)
		for node, want := range map[string][]string{"host-01": tt.asked, "host-02": tt.carried} {
			var got []string
			for _, l := range logs[node].take(t, len(want)) {
				got = append(got, l.String())
				if !strings.HasPrefix(l.From.Address, "127.0.0.1:") || (l.Code >= 400) != (l.Error != "") {
					t.Errorf("%s: %s says %+v", tt.args, node, l)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: %s says %q, want %q", tt.args, node, got, want)
			}
		}
	}
}

// Who claims to be somebody else is recorded as who they are, whatever they ask for.
func TestAuditOfClaims(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	if a := newClient(t, h, "mallory", apitest.Viewers).forwarded("GET", "/api/v1/nodes", []string{"root"}, []string{apitest.Admins}); a.code != http.StatusForbidden {
		t.Fatalf("%d %s", a.code, a.body)
	}
	if lines := log.take(t, 1); len(lines) != 1 || lines[0].User != "mallory" || lines[0].Code != 403 || !strings.Contains(lines[0].Error, "may not send requests on behalf of another user") {
		t.Errorf("%+v", lines)
	}
}

// Of who comes through the socket the kernel tells the process and its user.
func TestAuditOfTheSocket(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	c := &client{t: t, url: "http://picket", http: socketClient(t, h.Socket)}
	if a := c.do("POST", "/api/v1/namespaces/default/configmaps", "application/yaml", settings); a.code != http.StatusCreated {
		t.Fatalf("%d %s", a.code, a.body)
	}
	lines := log.take(t, 1)
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	if len(lines) != 1 || lines[0].User != api.SocketUser || lines[0].From.PID != os.Getpid() || lines[0].From.UID != os.Getuid() || lines[0].From.User != me.Username || lines[0].From.Process == "" {
		t.Errorf("%+v", lines)
	}
}

// No verb that may change something goes unrecorded, whoever tries it, nor one that shows the values of Secrets, and no other is recorded.
func TestEveryChangeIsAudited(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	admin, viewer := newClient(t, h, "alice", apitest.Admins), newClient(t, h, "victor", apitest.Viewers)
	all := append(routes(t, admin), route{"/picket.io/v1/leave", "post", "POST", "/picket.io/v1/leave"})
	for _, r := range all {
		reads := slices.Contains([]string{"get", "list", "watch"}, r.verb) && !slices.Contains([]string{"pods/exec", "pods/attach", "pods/portforward"}, r.what)
		want := 2
		if reads || strings.HasSuffix(r.what, "reviews") {
			want = 0
		}
		if reads && r.what == "secrets" {
			want = 1 // the viewer sees no values
		}
		if !reads && r.what == "events" {
			want = 1 // the viewer's: what clients write there changes nothing of the fleet
		}
		for _, c := range []*client{admin, viewer} {
			c.do(r.method, r.path, "application/json", "{}")
		}
		if lines := log.take(t, want); len(lines) != want {
			t.Errorf("%s %s: %v", r.method, r.path, lines)
		}
	}
}

// Only what keeps to a dry run leaves no line: a command runs whatever its query says, and a deletion's body counts before its query.
func TestDryRunThatIsNone(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	h.Cache.Set(apitest.Pods, podOn("host-01", "web-1"))
	h.Cache.Set(apitest.ConfigMaps, labelled("a", "x"))
	h.Backend.OnExec = func(context.Context, *corev1.Pod, string, api.Exec) (int, error) { return 0, nil }
	c := &client{t: t, url: h.URL, http: &http.Client{Transport: &http.Transport{TLSClientConfig: h.Authority().ClientTLS(t, "mallory", apitest.Admins)}}}
	const runs = "mallory create pods/exec default web-1 main id 101"
	for _, tt := range []struct {
		method, path, body string
		want               []string
	}{
		{"GET", "/pods/web-1/exec?command=id+-un&stdout=true&dryRun=All", "", []string{runs, runs + " ended exit 0"}},
		{"DELETE", "/configmaps/a?dryRun=All", "{}", []string{"mallory delete configmaps default a 200"}},
		{"POST", "/pods/web-1/attach?dryRun=All", "", []string{"mallory create pods/attach default web-1 400"}},
	} {
		c.do(tt.method, inDefault+tt.path, "application/json", tt.body, "Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13",
			"Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol", "v5.channel.k8s.io")
		var got []string
		for _, l := range log.take(t, len(tt.want)) {
			got = append(got, l.String())
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s %s: %q, want %q", tt.method, tt.path, got, tt.want)
		}
	}
}

// A response with the values of Secrets leaves a line, whatever it is the response to, and one without them leaves none.
func TestEveryLookAtSecretsIsAudited(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	password := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "password", Annotations: map[string]string{corev1.LastAppliedConfigAnnotation: "hunter2"}},
		Type:       corev1.SecretTypeOpaque, Data: map[string][]byte{"p": []byte("hunter2")},
	}
	h.Cache.Set(apitest.Secrets, password)
	const table, metadata = "application/json;as=Table;v=v1;g=meta.k8s.io", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
	for _, tt := range []struct{ org, method, path, accept, want string }{
		{apitest.Admins, "GET", "default/secrets/password", "", "u get secrets default password 200"},
		{apitest.Admins, "GET", "default/secrets/none", "", "u get secrets default none 404"},
		{apitest.Admins, "GET", "default/secrets?labelSelector=a%3Db", "", "u list secrets default 200"},
		{apitest.Admins, "GET", "default/secrets?watch=true", "", "u watch secrets default 200"},
		{apitest.Admins, "GET", "default/secrets", table, ""},
		{apitest.Admins, "GET", "default/secrets?includeObject=Object", table, "u list secrets default 200"},
		{apitest.Admins, "GET", "default/secrets", metadata, ""},
		{apitest.Admins, "PATCH", "default/secrets/password?dryRun=All", "", "u patch secrets default password 200 dry run"},
		{apitest.Viewers, "GET", "default/secrets/password", "", ""},
		{apitest.Viewers, "GET", "default/secrets?watch=true", "", ""},
		{"nobody", "GET", "default/secrets/password", "", "u get secrets default password 403"},
	} {
		c := newClient(t, h, "u", tt.org)
		// The line of a watch is there before its first object.
		shown := ""
		if strings.Contains(tt.path, "watch") {
			w := c.watch("/api/v1/namespaces/" + tt.path)
			shown, _ = w.in.ReadString('\n')
			w.body.Close()
		} else {
			shown = c.do(tt.method, "/api/v1/namespaces/"+tt.path, "application/merge-patch+json", "{}", "Accept", tt.accept).body
		}
		shows := strings.Contains(shown, "hunter2") || strings.Contains(shown, "aHVudGVyMg==")
		text := log.String()
		got := ""
		if lines := log.take(t, min(len(tt.want), 1)); len(lines) > 0 {
			got = lines[0].String()
		}
		if got != tt.want || shows && got == "" {
			t.Errorf("%s %s %s %s: %q, want %q, for %s", tt.org, tt.method, tt.path, tt.accept, got, tt.want, shown)
		}
		if strings.Contains(text, "hunter2") {
			t.Errorf("the log says %s", text)
		}
	}
}
