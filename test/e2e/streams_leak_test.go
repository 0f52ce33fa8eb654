//go:build realhost

package e2e

import (
	"context"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/transport/spdy"
)

// neverEnds is the command that the clients who vanish have started: nothing else runs it.
const neverEnds = "sleep 54321"

// Clients that vanish leave nothing behind on any host: no process, descriptor, goroutine, pipe or socket. With PICKET_SOAK set they are
// some ten thousand.
func testNothingIsLeft(t *testing.T, s *streams) {
	rounds := 10
	if os.Getenv("PICKET_SOAK") != "" {
		rounds = 1700
	}
	config, err := clientcmd.BuildConfigFromFlags("", s.Hosts[0].Kubeconfig)
	s.Must(err)
	s.vanish(config, 1) // connections that are kept, and what is made once
	s.Until("the first have left", func() bool { return s.left()[neverEnds] == 0 })
	before := s.left()
	s.vanish(config, rounds)
	var after map[string]int
	defer func() { t.Logf("before %v, after %d clients have vanished %v", before, rounds*6, after) }()
	s.Until("all is as before, but for what comes and goes", func() bool {
		after = s.left()
		for what, n := range after {
			if n > before[what]+rounds/2 {
				return false
			}
		}
		return after[neverEnds] == 0
	})
}

// vanish has clients of all kinds start something, and hang up without a word: at once, after a moment, or when it runs.
func (s *streams) vanish(config *rest.Config, rounds int) {
	s.T.Helper()
	var group errgroup.Group
	group.SetLimit(4)
	for i := range rounds {
		for _, webSocket := range []bool{true, false} {
			group.Go(func() error {
				return s.hangUp(config, webSocket, i, "exec", "container=web", "command=sh", "command=-c", "command=echo; exec "+neverEnds)
			})
			group.Go(func() error { return s.hangUp(config, webSocket, i, "attach", "container=shell", "tty=true") })
			group.Go(func() error { return s.stopForwarding(config, webSocket) })
		}
	}
	s.Must(group.Wait())
}

func (s *streams) path(sub string, query ...string) *url.URL {
	return &url.URL{Path: "/api/v1/namespaces/default/pods/" + s.pod + "/" + sub, RawQuery: strings.ReplaceAll(strings.Join(query, "&"), " ", "+")}
}

func (s *streams) hangUp(config *rest.Config, webSocket bool, round int, sub string, query ...string) error {
	address, err := url.Parse(config.Host)
	if err != nil {
		return err
	}
	address = address.ResolveReference(s.path(sub, append(query, "stdin=true", "stdout=true")...))
	executor, err := remotecommand.NewSPDYExecutor(config, http.MethodPost, address)
	if webSocket {
		executor, err = remotecommand.NewWebSocketExecutor(config, http.MethodGet, address.String())
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Duration(1+round%3*100)*time.Millisecond)
	if round%4 == 3 {
		ctx, cancel = context.WithTimeout(s.T.Context(), time.Minute)
	}
	defer cancel()
	input, typed := io.Pipe()
	defer input.Close()
	go func() { _, _ = typed.Write([]byte("\n")) }()
	_ = executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: input, Stdout: hearer(cancel), Tty: sub == "attach"})
	return nil
}

// hearer is called with the first output.
type hearer func()

func (h hearer) Write(p []byte) (int, error) {
	h()
	return len(p), nil
}

// stopForwarding ends a port-forward in the midst of a request.
func (s *streams) stopForwarding(config *rest.Config, webSocket bool) error {
	address, err := url.Parse(config.Host)
	if err != nil {
		return err
	}
	address = address.ResolveReference(s.path("portforward"))
	transport, upgrader, err := spdy.RoundTripperFor(config)
	if err != nil {
		return err
	}
	dialer := spdy.NewDialer(upgrader, &http.Client{Transport: transport}, http.MethodPost, address)
	if webSocket {
		if dialer, err = portforward.NewSPDYOverWebsocketDialer(address, config); err != nil {
			return err
		}
	}
	connection, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	if err != nil {
		return err
	}
	defer connection.Close()
	for _, kind := range []string{"error", "data"} {
		header := http.Header{"Streamtype": {kind}, "Port": {"8080"}, "Requestid": {"0"}}
		stream, err := connection.CreateStream(header)
		if err != nil {
			return err
		}
		if kind == "data" {
			_, err = io.WriteString(stream, "GET / HT")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// left counts what the hosts have of processes, by what they run, of descriptors, goroutines, pipes and sockets.
func (s *streams) left() map[string]int {
	s.T.Helper()
	left := map[string]int{}
	processes, err := filepath.Glob("/proc/[0-9]*")
	s.Must(err)
	for _, process := range processes {
		line, _ := os.ReadFile(process + "/cmdline")
		command := strings.TrimSpace(strings.ReplaceAll(string(line), "\x00", " "))
		switch {
		case command == neverEnds:
			left[neverEnds]++
		case strings.Contains(command, s.Dir):
			program, _, _ := strings.Cut(command, " ")
			left[filepath.Base(program)]++
			open, _ := os.ReadDir(process + "/fd")
			left["descriptors"] += len(open)
		}
	}
	_ = filepath.WalkDir(s.Dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type()&(fs.ModeNamedPipe|fs.ModeSocket) != 0 {
			left["pipes and sockets"]++
		}
		return nil // what goes away meanwhile is not left
	})
	for _, h := range s.Hosts {
		metrics, err := h.Metrics(s.T.Context())
		s.Must(err)
		found := regexp.MustCompile(`(?m)^go_goroutines (\d+)$`).FindStringSubmatch(metrics)
		if found == nil {
			s.T.Fatalf("%s does not tell its goroutines", h.Name)
		}
		left["goroutines of "+h.Name], err = strconv.Atoi(found[1])
		s.Must(err)
	}
	return left
}
