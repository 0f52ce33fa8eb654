package promql

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/picketd/picket/agent/internal/workload/promql/promqltest"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

const query = `up{node="$(NODE)"}`

var healthy = &promqltest.Server{Last: func(_ string, at time.Time) (promqltest.Sample, bool) {
	return promqltest.Sample{At: at, Value: 1}, true
}}

// run returns all that a viewer sees of a check. In httpConfig, SERVER is the address of the handler.
func run(t *testing.T, httpConfig string, handler http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(handler)
	defer server.Close()
	c := Client{Host: "door", URL: server.URL, HTTPConfig: filepath.Join(t.TempDir(), "http.yaml")}
	httpConfig = strings.ReplaceAll("enable_http2: true\n"+httpConfig, "SERVER", server.Listener.Addr().String())
	if err := os.WriteFile(c.HTTPConfig, []byte(httpConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	results, err := c.Run(t.Context(), query, []wavecheck.Target{{Host: "a"}})
	return fmt.Sprint(results, err)
}

func answer(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

// with answers every query with the scalar 1, and further fields.
func with(fields string) http.HandlerFunc {
	return answer(http.StatusOK, `{"status": "success", "data": {"resultType": "scalar", "result": [1, "1"]}, `+fields+`}`)
}

func redirect(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if path, moved := strings.CutPrefix(r.URL.Path, "/moved"); moved {
			r.URL.Path = path
			healthy.ServeHTTP(w, r)
			return
		}
		http.Redirect(w, r, "/moved"+r.URL.Path+"?state=hunter2", status)
	}
}

func TestCauseHasTheLabelsOfZeros(t *testing.T) {
	got := run(t, "", answer(http.StatusOK, `{"status": "success", "data": {"resultType": "vector", "result": [
		{"metric": {"picket_cause": "nothing was read"}, "value": [1, "1"]},
		{"metric": {"picket_cause": "nothing\nwas sent", "output": "a"}, "value": [1, "0"]},
		{"metric": {"picket_cause": "nothing\nwas sent", "output": "b"}, "value": [1, "0"]},
		{"metric": {"cause": "the daemon's own label"}, "value": [1, "0"]},
		{"metric": {"picket_cause": "records were refused"}, "value": [1, "0"]}]}}`))
	if want := "[a: Failed, value 0: nothing was sent; records were refused] <nil>"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnswersAreInput(t *testing.T) {
	oauth := func(url string) string {
		return "oauth2: {client_id: door, client_secret: hunter2, token_url: '" + url + "'}"
	}
	echo := func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		http.Error(w, "wrong login "+password+" "+r.Header.Get("Authorization")+r.Header.Get("X-Key"), http.StatusUnauthorized)
	}
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	onlyGet := func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			http.Error(w, "only GET", http.StatusMethodNotAllowed)
			return
		}
		healthy.ServeHTTP(w, r)
	}
	oldThanos := func(w http.ResponseWriter, r *http.Request) { // a store is down, and the query frontend drops the warning
		if r.FormValue("partial_response") == "false" {
			answer(http.StatusUnprocessableEntity, `{"status": "error", "error": "store is down"}`)(w, r)
			return
		}
		healthy.ServeHTTP(w, r)
	}
	for name, tt := range map[string]struct {
		config  string
		handler http.HandlerFunc
		want    string
	}{
		"a hint":               {"", with(`"warnings": ["PromQL info: not a\ncounter"]`), "Passed, value 1 (PromQL info: not a counter)"},
		"a partial answer":     {"", with(`"warnings": ["PromQL info: x", "read http://u:hunter2@store/?key=hunter2: down"]`), "partial: read http://store/: down"},
		"... without warnings": {"", with(`"isPartial": true`), "the answer is partial"},
		"... without any sign": {"", oldThanos, "422 Unprocessable Entity: store is down"},
		"control characters":   {"", answer(400, `{"status": "error", "error": "bad\n  Run: rm\u009b\u2028\u202e\uffff x"}`), "invalid: bad Run: rm x"},
		"invalid UTF-8":        {"", answer(502, "down\x9b\x1b[2J"), "502 Bad Gateway: down"},
		"a long text":          {"", answer(500, strings.Repeat("x", 2*maxAnswer)), "500 Internal Server Error: xxx"},
		"a login page":         {"", answer(200, "<html>Sign in"), "not from Prometheus' API: <html>Sign in"},
		"a wrong password":     {"basic_auth: {username: door, password: hunter2}", echo, "401 Unauthorized: wrong login xxxxx Basic xxxxx"},
		"an invalid proxy":     {"proxy_url: http://ana:12/hunter2@proxy.test", echo, "is not a valid URL"},
		"a wrong token":        {"authorization: {credentials: hunter2}", echo, "Bearer xxxxx"},
		"a wrong header":       {"http_headers: {X-Key: {secrets: [hunter2]}}", echo, "wrong login xxxxx"},
		"no token server":      {oauth("http://hunter2@SERVER/hunter2?key=hunter2"), hangUp, "cannot get a token from oauth2.token_url"},
		"a refused token":      {oauth("http://SERVER/token"), answer(401, "hunter2 is wrong"), "oauth2.token_url in prometheus.httpConfig: 401"},
		"an invalid token URL": {oauth("http://door:hunter2/"), hangUp, "the URL is invalid"},
		"a redirect":           {"", redirect(http.StatusFound), "/moved/api/v1/query: set prometheus.url"},
		"... with the query":   {"", redirect(http.StatusPermanentRedirect), "a: Passed"},
		"... that is refused":  {"follow_redirects: false", redirect(http.StatusPermanentRedirect), "the server redirects to http://"},
		"a proxy without POST": {"", onlyGet, "a: Passed"},
	} {
		got := run(t, tt.config, tt.handler)
		unsafe := strings.Contains(got, "hunter2") || strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) || len(got) > 1200
		if unsafe || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %.1300q, want %q", name, got, tt.want)
		}
	}
}

// The answer has no end, so the test passes only if the door stops reading.
func TestLargeAnswerIsRefused(t *testing.T) {
	got := run(t, "", func(w http.ResponseWriter, r *http.Request) {
		var out io.Writer = w
		if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			w.Header().Set("Content-Encoding", "gzip")
			out = gzip.NewWriter(w)
		}
		_, err := fmt.Fprint(out, `{"status": "success", "data": {"resultType": "vector", "result": [`)
		for i := 0; err == nil; i++ {
			_, err = fmt.Fprintf(out, `{"metric": {"id": "%d"}, "value": [1, "1"]},`, i)
		}
	})
	if !strings.Contains(got, "larger than the limit of 1 MiB") {
		t.Error(got)
	}
}

// The caller's clock is years behind, and the pod is older than the longest range query.
func TestHistoryUsesPrometheusClock(t *testing.T) {
	failure := time.Now().Add(-time.Hour).Truncate(wavecheck.Interval)
	server := httptest.NewServer(&promqltest.Server{Last: func(_ string, at time.Time) (promqltest.Sample, bool) {
		return promqltest.Sample{At: at, Value: float64(at.Sub(failure))}, true
	}})
	defer server.Close()
	now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	started := now.AddDate(0, -1, 0)
	answers, err := Client{URL: server.URL}.Asker(t.Context(), query, now, wavecheck.Interval)([]wavecheck.Question{{Started: started, From: started}})
	if err != nil || !answers[0].Fresh || len(answers[0].Failures) != 1 || now.Sub(answers[0].Failures[0]).Round(time.Hour) != time.Hour {
		t.Errorf("got %+v, %v", answers, err)
	}
}
