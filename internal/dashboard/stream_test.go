package dashboard_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/dashboard"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// takes is how long the API of scripted explains a daemon set.
const takes = 10 * time.Millisecond

// scripted is the API of a fleet with one host and one daemon set. Each time that this is explained, its pod fails for another reason.
type scripted struct {
	changes chan bool    // for each the API tells that the daemon set has changed
	left    chan bool    // tells that nobody watches any more
	asked   atomic.Int64 // how often the daemon set was explained
	refusal atomic.Int32 // the status of all responses, unless it is 0
}

func (s *scripted) RoundTrip(r *http.Request) (*http.Response, error) {
	const set = `{"metadata":{"namespace":"default","name":"web","resourceVersion":"1"}}`
	answer := func(body io.Reader) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
	}
	sets, watches := r.URL.Path == "/apis/apps/v1/daemonsets", r.URL.Query().Get("watch") != ""
	switch code := int(s.refusal.Load()); {
	case code != 0:
		return &http.Response{StatusCode: code, Body: http.NoBody}, nil
	case sets && watches:
		lines, events := io.Pipe()
		go func() {
			for range s.changes {
				_, _ = fmt.Fprintln(events, `{"type":"MODIFIED","object":`+set+`}`) // nobody reads it at the end
			}
		}()
		context.AfterFunc(r.Context(), func() {
			s.left <- true
			_ = events.Close() // never fails
		})
		return answer(lines)
	case watches:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case sets:
		return answer(strings.NewReader(`{"metadata":{"resourceVersion":"1"},"items":[` + set + `]}`))
	case strings.HasSuffix(r.URL.Path, "/why"):
		host := fmt.Sprintf(`{"host":"host-01","placed":true,"pod":"web-1","state":"Failed","reason":"Reason%d"}`, s.asked.Add(1))
		chans.Sleep(r.Context(), takes)
		return answer(strings.NewReader(`{"metadata":{"namespace":"default","name":"web"},"hosts":[` + host + `]}`))
	}
	return answer(strings.NewReader(`{"metadata":{"resourceVersion":"1"},"items":[{"metadata":{"name":"host-01"}}]}`))
}

// pipe is a listener for one connection, whose other end does not buffer what it is sent.
type pipe struct {
	net.Listener
	conns chan net.Conn
}

func (p pipe) Accept() (net.Conn, error) {
	if conn, ok := <-p.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}
func (p pipe) Close() error   { return nil }
func (p pipe) Addr() net.Addr { return &net.TCPAddr{} }

// watchLive asks for the live picture, in a bubble of virtual time.
func watchLive(t *testing.T, look func(t *testing.T, browser net.Conn, api *scripted)) {
	simtest.Run(t, func(t *testing.T) {
		api := &scripted{changes: make(chan bool), left: make(chan bool, 10)}
		handler := dashboard.New(dashboard.API{Base: &url.URL{Scheme: "http", Host: "api"}, RoundTripper: api}, nil)
		server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
		browser, conn := net.Pipe()
		listener := pipe{conns: make(chan net.Conn, 1)}
		listener.conns <- conn
		go func() { _ = server.Serve(listener) }()
		if _, err := fmt.Fprint(browser, "GET /data/live HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		look(t, browser, api)
		close(api.changes)
		close(listener.conns)
		_ = server.Close()
		handler.Close()
		_ = browser.Close()
	})
}

// A browser whose machine sleeps takes nothing and does not hang up. The fleet is not watched for it.
func TestBrowserSleeps(t *testing.T) {
	watchLive(t, func(t *testing.T, browser net.Conn, api *scripted) {
		_, _ = io.CopyN(io.Discard, browser, 500) // the beginning
		select {
		case <-api.left:
		case <-time.After(10 * time.Minute):
			t.Error("the fleet is still watched")
		}
	})
}

// The live picture ends after a while, so that a proxy is asked again whether the user is still one.
func TestLivePictureEnds(t *testing.T) {
	watchLive(t, func(t *testing.T, browser net.Conn, _ *scripted) {
		began := time.Now()
		response, err := http.ReadResponse(bufio.NewReader(browser), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if _, err := io.Copy(io.Discard, response.Body); err != nil || time.Since(began) != 5*time.Minute {
			t.Errorf("it lasted %v, %v", time.Since(began), err)
		}
	})
}

func TestLivePictureEndsWithTheAccessOfItsUser(t *testing.T) {
	for _, code := range []int32{http.StatusUnauthorized, http.StatusForbidden} {
		watchLive(t, func(t *testing.T, browser net.Conn, api *scripted) {
			response, err := http.ReadResponse(bufio.NewReader(browser), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			api.refusal.Store(code)
			refused := time.Now()
			if io.Copy(io.Discard, response.Body); time.Since(refused) > 5*time.Second {
				t.Errorf("after a %d, it lasted %v", code, time.Since(refused))
			}
		})
	}
}

// A change is shown as soon as the API has explained it, and so are the next ones. A daemon set that changes all the time is asked about for
// a third of the time.
func TestPace(t *testing.T) {
	watchLive(t, func(t *testing.T, browser net.Conn, api *scripted) {
		lines := make(chan string, 100)
		go func() {
			for text := bufio.NewScanner(browser); text.Scan(); {
				lines <- text.Text()
			}
		}()
		shows := func(reason int64) {
			for line := range lines {
				if strings.Contains(line, fmt.Sprintf("Reason%d\"", reason)) {
					return
				}
			}
		}
		shows(1)
		time.Sleep(time.Minute)
		for range 3 {
			began, next := time.Now(), api.asked.Load()+1
			api.changes <- true
			shows(next)
			if took := time.Since(began); took != takes {
				t.Errorf("a change was shown after %v", took)
			}
		}
		before, messages := api.asked.Load(), 0
		for range 2000 {
			api.changes <- true
			time.Sleep(5 * time.Millisecond)
			for len(lines) > 0 {
				messages += strings.Count(<-lines, "data:")
			}
		}
		if asked := api.asked.Load() - before; asked > 350 || messages > 210 || messages < 190 {
			t.Errorf("of a daemon set that changed for 10 seconds, browsers got %d messages after %d questions", messages, asked)
		}
	})
}
