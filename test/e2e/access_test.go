//go:build realhost

package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

var updateAccess = flag.Bool("update-access", false, "write testdata/access.txt anew")

// credential is somebody who asks a host's API.
type credential struct {
	name   string
	client *http.Client
}

// with returns a client that connects from a host, with a certificate or without one.
func (f *realFleet) with(from *lab.Host, name string, pair pki.Pair) credential {
	f.T.Helper()
	config := &tls.Config{InsecureSkipVerify: true} //nolint:gosec // who is served is tested, not who serves
	if len(pair.Cert) > 0 {
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		f.Must(err)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	}
	transport := &http.Transport{TLSClientConfig: config, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		return from.Dial(ctx, network, address)
	}}
	f.T.Cleanup(transport.CloseIdleConnections)
	return credential{name, &http.Client{Transport: transport, Timeout: 30 * time.Second}}
}

// ask returns the status of an answer, and the answer. A refused connection is 401.
func (c credential) ask(t *testing.T, to *lab.Host, method, path string, body []byte, header ...string) (int, []byte) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "https://"+net.JoinHostPort(to.Address.String(), "9746")+path, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	res, err := c.client.Do(req)
	if err != nil {
		if strings.Contains(err.Error(), "tls: ") {
			return http.StatusUnauthorized, nil
		}
		t.Fatalf("%s: %s %s: %v", c.name, method, path, err)
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(res.Body, 1<<20))
	if err != nil {
		t.Fatalf("%s: %s %s: %v", c.name, method, path, err)
	}
	return res.StatusCode, answer
}

func refused(code int) bool { return code == http.StatusUnauthorized || code == http.StatusForbidden }

type route struct{ what, method, path string }

// routes lists everything that a host serves, by its own discovery, and the paths beside it. Nothing is changed: names are absent, and
// writes are dry runs.
func (f *realFleet) routes(as credential, h *lab.Host) []route {
	f.T.Helper()
	methods := map[string]string{
		"get": http.MethodGet, "list": http.MethodGet, "create": http.MethodPost, "update": http.MethodPut, "patch": http.MethodPatch,
		"delete": http.MethodDelete, "deletecollection": http.MethodDelete,
	}
	var all []route
	groups := []string{"/api/v1"}
	var list metav1.APIGroupList
	_, text := as.ask(f.T.(*testing.T), h, http.MethodGet, "/apis", nil)
	f.Must(json.Unmarshal(text, &list))
	for _, g := range list.Groups {
		groups = append(groups, "/apis/"+g.PreferredVersion.GroupVersion)
	}
	for _, group := range groups {
		var resources metav1.APIResourceList
		_, text := as.ask(f.T.(*testing.T), h, http.MethodGet, group, nil)
		f.Must(json.Unmarshal(text, &resources))
		for _, r := range resources.APIResources {
			name, sub, _ := strings.Cut(r.Name, "/")
			path := group + "/" + name
			if r.Namespaced {
				path = group + "/namespaces/default/" + name
			}
			for _, verb := range r.Verbs {
				to := path
				if sub != "" || !slices.Contains([]string{"list", "create", "deletecollection"}, verb) {
					to += "/absent"
				}
				if sub != "" {
					to += "/" + sub
				}
				if method := methods[verb]; method != "" {
					all = append(all, route{fmt.Sprintf("%s %s", verb, r.Name), method, to + "?dryRun=All"})
				}
			}
		}
	}
	for _, path := range []string{
		"GET /healthz", "GET /readyz", "GET /version", "GET /openapi/v3", "GET /picket.io/v1/backup", "POST /picket.io/v1/leave",
		"POST /picket.io/v1/admit/absent", "POST /picket.io/v1/raise", "POST /apis/picket.io/v1/namespaces/default/daemonsets/absent/promote", "GET /picket.io/v1/revocations", "POST /picket.io/v1/revocations/user/absent",
		"GET /picket.io/v1/join-info", "GET /apis/picket.io/v1/namespaces/default/jobs/absent/why", "POST /apis/picket.io/v1/namespaces/default/jobs/absent/promote",
		"GET /picket.io/v1/images", "GET /picket.io/v1/images/ready", "POST /picket.io/v1/images", "POST /picket.io/v1/images/pull",
		"GET /picket.io/v1/nodes/host-01/log", "GET /picket.io/v1/nodes/host-02/config", "GET /picket.io/v1/nodes/host-03/heap",
		"POST /picket/v1/push", "POST /picket/v1/compare", "POST /picket/v1/buckets", "POST /picket/v1/items", "POST /picket/v1/fetch", "POST /picket/v1/roster", "POST /picket/v1/claim",
	} {
		method, to, _ := strings.Cut(path, " ")
		all = append(all, route{path, method, to + "?dryRun=All"})
	}
	return all
}

// What every kind of certificate is allowed to ask for is in testdata/access.txt, which SECURITY.md sums up. Withdrawn certificates are
// allowed what anybody is.
func TestRealAccess(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 4, 0, lab.Options{NoDoor: func(i int) bool { return i == 2 || i == 3 }})
	door, user, other := f.Hosts[1], f.Hosts[2], f.Hosts[3]
	now := time.Now()
	person := func(name string, role pki.Role, at time.Time, validity time.Duration) pki.Pair {
		p, err := f.Authority.IssueUser(pki.User{Name: name, Role: role, Validity: validity}, at)
		f.Must(err)
		return p
	}
	host := func(name string, isDoor bool, at time.Time, validity time.Duration) pki.Pair {
		p, err := f.Authority.IssueHost(pki.Host{Node: name, Door: isDoor, Validity: validity}, at)
		f.Must(err)
		return p
	}
	own := func(h *lab.Host) (p pki.Pair) {
		var err error
		p.Cert, err = os.ReadFile(h.Dir + "/pki/" + pki.FileHost)
		f.Must(err)
		p.Key, err = os.ReadFile(h.Dir + "/pki/" + pki.FileHostKey)
		f.Must(err)
		return p
	}
	stranger, err := pki.NewAuthority("lab", now)
	f.Must(err)
	foreign, err := stranger.IssueUser(pki.User{Name: "admin", Role: pki.Admin}, now)
	f.Must(err)

	anybody := f.with(other, "nobody", pki.Pair{})
	admin := f.with(other, "admin", person("ana", pki.Admin, now, 0))
	known := []credential{
		anybody, f.with(other, "viewer", person("vic", pki.Viewer, now, 0)), f.with(other, "operator", person("olga", pki.Operator, now, 0)), admin,
		f.with(other, "plain host", own(other)), f.with(other, "door", own(f.Hosts[0])),
	}
	withdrawn := []credential{
		f.with(other, "another authority's admin", foreign),
		f.with(other, "revoked admin", person("rita", pki.Admin, now, 0)),
		f.with(other, "expired admin", person("eve", pki.Admin, now.Add(-48*time.Hour), time.Hour)),
		f.with(other, "replaced door", host("host-03", true, now.Add(-time.Hour), 0)), // before it became a plain host
		f.with(other, "expired door", host("host-02", true, now.Add(-48*time.Hour), time.Hour)),
	}
	f.Run(door, "", "pki", "revoke", "rita")

	var table strings.Builder
	fmt.Fprintf(&table, "%-44s", "")
	for _, c := range known {
		fmt.Fprintf(&table, " %-10s", c.name)
	}
	routes := f.routes(admin, door)
	for _, r := range routes {
		fmt.Fprintf(&table, "\n%-44s", r.what)
		var public bool
		for _, c := range known {
			code, _ := c.ask(t, door, r.method, r.path, []byte("{}"))
			cell := "yes"
			if refused(code) {
				cell = "-"
			}
			public = public || c.name == anybody.name && !refused(code)
			fmt.Fprintf(&table, " %-10s", cell)
		}
		for _, c := range withdrawn {
			if code, answer := c.ask(t, door, r.method, r.path, []byte("{}")); !public && !refused(code) {
				t.Errorf("%s: %s is answered with %d: %.200s", c.name, r.what, code, answer)
			}
		}
	}
	lines := strings.Split(table.String(), "\n")
	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], " ")
	}
	text := strings.Join(lines, "\n") + "\n"
	const path = "testdata/access.txt"
	if *updateAccess {
		f.Must(os.WriteFile(path, []byte(text), 0o644))
	}
	if want, err := os.ReadFile(path); err != nil || string(want) != text {
		t.Errorf("%s is not what is allowed (%v); -update-access writes it anew:\n%s", path, err, text)
	}

	// Of Secrets, a host gets what its pods name.
	f.Run(door, "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: open-sesame}}", "apply", "-f", "-")
	web := strings.Replace(fleetWeb, "    spec:\n", "    spec:\n      nodeSelector: {kubernetes.io/hostname: host-03}\n      volumes: [{name: login, secret: {secretName: login}}]\n", 1)
	f.Run(door, web, "apply", "-f", "-")
	f.Until("web runs", func() bool { return len(f.pods(door)) == 1 })
	const key = "Secret/default/login"
	fetch := append([]byte{0, byte(len(key))}, key...) // the set of objects, and one key
	for _, c := range []struct {
		credential
		gets bool
	}{{f.with(other, "the host with the pod", own(user)), true}, {f.with(other, "another plain host", own(other)), false}, {f.with(other, "a door", own(f.Hosts[0])), true}} {
		code, answer := c.ask(t, door, http.MethodPost, cluster.PeerPath+"fetch", fetch)
		if code != http.StatusOK || !bytes.Contains(answer, []byte("Secret/default/login")) || bytes.Contains(answer, []byte("b3Blbi1zZXNhbWU")) != c.gets {
			t.Errorf("%s: %d, %q", c.name, code, answer)
		}
	}
	// Only a door may call for a user.
	for _, c := range append(known, withdrawn...) {
		code, _ := c.ask(t, door, http.MethodGet, "/api/v1/secrets", nil, "X-Picket-User", "ana", "X-Picket-Group", string(pki.Admin))
		if (code == http.StatusOK) != (c.name == "door") {
			t.Errorf("%s calls as a user: %d", c.name, code)
		}
	}
	// A deleted host gets nothing, also on a connection that is open.
	deleted := known[len(known)-1]
	f.Run(door, "", "delete", "node", "host-01")
	for _, r := range routes {
		if public, _ := anybody.ask(t, door, r.method, r.path, []byte("{}")); refused(public) {
			if code, answer := deleted.ask(t, door, r.method, r.path, []byte("{}")); !refused(code) {
				t.Errorf("a deleted door: %s is answered with %d: %.200s", r.what, code, answer)
			}
		}
	}
}
