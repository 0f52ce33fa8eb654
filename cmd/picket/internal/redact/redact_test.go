package redact

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestTextLosesCredentials(t *testing.T) {
	r := New()
	for _, text := range []string{
		"--password=hunter2", "run -token hunter2 now", "--license.key hunter2", `DB_PASS='a hunter2'`, "password: hunter2", "apiKey: hunter2",
		`{"auths":{"r":{"auth":"hunter2"}}}`, `error="bad {\"password\":\"a hunter2\"}"`, `password="unterminated-hunter2`,
		"postgres://app:hunter2@db/x", "redis://:a@hunter2@db", "https://hunter2@git/x", "amqp://app:a/hunter2@mq", "app:hunter2@tcp(db:3306)/x",
		"https://store/x?a=b&access_token=hunter2", "Authorization: Bearer hunter2hunter2", "curl -u app:hunter2 http://x",
		"picket join picket1_abchunter2abc", "AGE-SECRET-KEY-1hunter2", "eyJhbGciOiJ9.eyJzdWIiOiJ9.hunter2", "keys " + strings.Repeat("A", 36) + "hunter2=\n",
		"-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----", `msg="-----BEGIN PRIVATE KEY-----\nAAAA\nhunter2`,
	} {
		if got := r.Text(text); strings.Contains(got, "hunter2") || !strings.Contains(got, Mark) {
			t.Errorf("%s became %s", text, got)
		}
	}
}

func TestTextKeepsTheRest(t *testing.T) {
	r := New()
	for _, text := range []string{
		"--token-file=/token --password=$(PASSWORD) --auth=false --use-token --verbose", "stateKey: /etc/picket/state.key\nkey: \"\"\n",
		`level=WARN msg="cannot read" key=DaemonSet/default/web error="open host.key: permission denied"`,
		"https://registry:5000/v2/app@sha256:" + strings.Repeat("0a", 32),
	} {
		if got := r.Text(text); got != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}

func TestKnownValues(t *testing.T) {
	r := New()
	r.LearnSecret("open \"sesame\"\n")
	r.LearnSecret("short")
	r.LearnSecret(`{"auths":{"r":{"password":"from-json"}}}`)
	r.LearnText("url: https://app:from-url@db\nlevel: verbose")
	var pod map[string]any
	if err := json.Unmarshal([]byte(`{"args":["--password","two words","--api-key=a b c d","--port","80"],
		"env":[{"name":"DB_PASSWORD","value":"from-env"},{"name":"MODE","value":"verbose"}]}`), &pod); err != nil {
		t.Fatal(err)
	}
	r.Object(pod)
	got, _ := json.Marshal(pod)
	if want := `{"args":["--password","X","--api-key=X","--port","80"],"env":[{"name":"DB_PASSWORD","value":"X"},{"name":"MODE","value":"X"}]}`; strings.ReplaceAll(string(got), Mark, "X") != want {
		t.Errorf("got %s", got)
	}
	text := r.Text(`open "sesame", open \"sesame\", b3BlbiAic2VzYW1lIg, from-json, from-url, from-env, two words, short, verbose`)
	if want := strings.Repeat(Mark+", ", 7) + "short, verbose"; text != want {
		t.Errorf("got %s", text)
	}
}

func TestOverridesAreRemoved(t *testing.T) {
	annotations := map[string]any{
		"picket.io/overrides": "- {nodes: gpu, spec: {containers: [{name: a, env: [{name: LICENSE, value: hunter2}]}]}}",
		"picket.io/from-node": "rack",
	}
	template := map[string]any{"metadata": map[string]any{"annotations": annotations}}
	New().Object(map[string]any{"kind": "ControllerRevision", "data": map[string]any{"spec": map[string]any{"template": template}}})
	if annotations["picket.io/overrides"] != Mark || annotations["picket.io/from-node"] != "rack" {
		t.Errorf("the annotations became %v", annotations)
	}
}
