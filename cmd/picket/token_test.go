package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

// tokenCLI runs picket against a door of the fleet whose authority is in dir.
type tokenCLI struct {
	t    *testing.T
	host *apitest.Host
	dir  string
}

func newTokenCLI(t *testing.T, plainProblem string) tokenCLI {
	c := tokenCLI{t: t, dir: t.TempDir()}
	a, _, err := pki.Init(c.dir, "prod", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	info := join.Info{Fleet: "prod", Doors: []string{"10.0.0.1:9746"}, Authorities: []pki.Pin{a.Pin()}, Time: time.Now(), PlainProblem: plainProblem}
	c.host = apitest.Start(t, func(o *api.Options) { o.Joins = apitest.Joins{Info: info} })
	c.host.Cache.Set(apitest.Namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: join.SecretNamespace}})
	return c
}

// run returns stdout. wantError is a part of the expected error, or "".
func (c tokenCLI) run(wantError string, args ...string) string {
	c.t.Helper()
	var stderr bytes.Buffer
	cmd := process(c.t, c.host, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if (err != nil) != (wantError != "") || !strings.Contains(stderr.String(), wantError) || strings.Contains(stderr.String(), "picket1_a") {
		c.t.Fatalf("picket %s: %v, want %q\n%s", args, err, wantError, &stderr)
	}
	return string(out)
}

func (c tokenCLI) create(args ...string) (join.Token, join.Grant) {
	c.t.Helper()
	token, err := join.Parse(c.run("", append([]string{"token", "create"}, args...)...))
	if err != nil {
		c.t.Fatal(err)
	}
	o, ok := c.host.Cache.Get(apitest.Secrets, join.SecretNamespace, join.SecretName(token.ID()))
	if !ok {
		c.t.Fatal("the token is not stored")
	}
	g, err := join.ReadGrant(o.(*corev1.Secret))
	if err != nil {
		c.t.Fatal(err)
	}
	return token, g
}

func TestTokenCreateListDelete(t *testing.T) {
	c := newTokenCLI(t, "")
	expired, _ := join.Grant{ID: "00000000", Expires: time.Now().Add(-time.Hour)}.Secret()
	c.host.Cache.Set(apitest.Secrets, expired)
	if out := c.run("", "token", "list"); !strings.Contains(out, "expired") {
		t.Errorf("the list is\n%s", out)
	}
	token, g := c.create("--ephemeral", "--ttl=1h", "--via=doors.lan:443", "--description=pool a")
	if !g.Ephemeral || g.IsDoor() || time.Until(g.Expires) > time.Hour || token.Doors[0] != "doors.lan:443" {
		t.Errorf("the token is %+v, via %v", g, token.Doors)
	}
	var list struct{ Items []struct{ ID string } }
	if err := json.Unmarshal([]byte(c.run("", "token", "list", "-o", "json")), &list); err != nil || len(list.Items) != 1 || list.Items[0].ID != token.ID() {
		t.Errorf("the list is %+v: %v", list, err)
	}
	operator := "--kubeconfig=" + c.host.Kubeconfig(t, "olga", apitest.Operators)
	c.run("the role admin is required", operator, "token", "create")
	c.run("only admins", operator, "token", "list")
	c.run("the role admin is required", operator, "token", "delete", token.ID())
	c.run("token 12345678 not found", "token", "delete", "12345678", token.String())
	if out := c.run("", "token", "list"); !strings.Contains(out, "No join tokens found") {
		t.Errorf("the list is\n%s", out)
	}
}

func TestTokenForADoor(t *testing.T) {
	c := newTokenCLI(t, "there is no renew.key")
	c.run("there is no renew.key", "token", "create")
	c.run("does not trust the CA", "token", "create", "--door=host-02", "--dir="+newTokenCLI(t, "").dir)
	if out := c.run("", "pki", "renewer", "--admit", "--dir="+c.dir); !strings.Contains(out, "admits plain hosts") {
		t.Errorf("it prints %s", out)
	}
	token, g := c.create("--door=host-02", "--address=10.0.0.2", "--dir="+c.dir)
	cert, err := pki.Pair{Cert: g.DoorCertificate}.Leaf()
	if err != nil || token.Host != "host-02" || cert.VerifyHostname("10.0.0.2") != nil || bytes.Contains(g.Sealed, []byte("PRIVATE KEY")) {
		t.Fatalf("the token is for %q: %v", token.Host, err)
	}
	if door, known, err := pki.WasDoor(c.dir, t.TempDir(), "host-02"); !door || !known || err != nil {
		t.Errorf("the record has door=%v known=%v: %v", door, known, err)
	}
}
