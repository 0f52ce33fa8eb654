package api_test

import (
	"net/http"
	"reflect"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/api/apitest"
)

// Who asks for YAML gets what others get as JSON.
func TestYAML(t *testing.T) {
	h := apitest.Start(t)
	populate(t, h)
	text := labelled("text", "web")
	text.Data = map[string]string{"script": "a\n\n  b: [\n# c\n", "empty": "", "number": "017", "lines": "a\nb\u2028evil: x"}
	h.Cache.Set(apitest.ConfigMaps, text)
	c := newClient(t, h, "v", apitest.Viewers)
	for _, path := range []string{inDefault + "/configmaps/text", inDefault + "/configmaps", "/api/v1/namespaces/none/configmaps", "/api/v1/pods?limit=1", appsV1 + "/daemonsets"} {
		asJSON, asYAML := c.do("GET", path, "", ""), c.do("GET", path, "", "", "Accept", "application/yaml, application/json")
		if kind := asYAML.header.Get("Content-Type"); asYAML.code != http.StatusOK || kind != "application/yaml" {
			t.Errorf("%s: %d %s", path, asYAML.code, kind)
		}
		var want, got any
		if err := yaml.Unmarshal([]byte(asJSON.body), &want); err != nil {
			t.Fatal(err)
		}
		if err := yaml.Unmarshal([]byte(asYAML.body), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v\n%s\nwant\n%s", path, err, asYAML.body, asJSON.body)
		}
	}
	if a := c.do("GET", inDefault+"/configmaps?watch=true", "", "", "Accept", "application/yaml"); a.code != http.StatusNotAcceptable {
		t.Errorf("a watch: %d %s", a.code, a.body)
	}
}

// Every route that accepts YAML refuses a small body whose aliases expand to a large one.
func TestYAMLAliasesAreBounded(t *testing.T) {
	h := apitest.Start(t)
	populate(t, h)
	configMap := func(aliases int) string {
		return "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: aliased\n  annotations: {a: &a " + strings.Repeat("x", 10_000) + "}\n" +
			"extra: [" + strings.Repeat("*a,", aliases) + "]\n"
	}
	admin, viewer := newClient(t, h, "a", apitest.Admins), newClient(t, h, "v", apitest.Viewers)
	large := configMap(500)
	for name, a := range map[string]answer{
		"review": viewer.do("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "application/yaml", large),
		"create": admin.do("POST", inDefault+"/configmaps", "application/yaml", large),
		"apply":  admin.do("PATCH", inDefault+"/configmaps/aliased?fieldManager=test", "application/apply-patch+yaml", large),
		"delete": admin.do("DELETE", inDefault+"/configmaps/aliased", "application/yaml", large),
	} {
		if a.code != http.StatusBadRequest || !strings.Contains(a.body, "with its aliases expanded") {
			t.Errorf("%s: %d %.300s", name, a.code, a.body)
		}
	}
	binary := "metadata: {name: a}\nstringData: {key: !!binary /wAB}"
	if a := admin.do("POST", inDefault+"/secrets", "application/yaml", binary); a.code != http.StatusBadRequest || !strings.Contains(a.body, "!!binary") {
		t.Errorf("a binary value: %d %.300s", a.code, a.body)
	}
	if a := admin.do("POST", inDefault+"/configmaps", "application/yaml", configMap(5)); a.code != http.StatusCreated {
		t.Errorf("a few aliases: %d %.300s", a.code, a.body)
	}
}
