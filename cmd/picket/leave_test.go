package main

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/protocol/route"
)

// leaveAndLinger is a picketd that is slow to exit after it has left. It creates the file socket.closed before it stops to listen, and
// socket.ended before it exits.
func leaveAndLinger(t *testing.T, socket string, code int) {
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	left := make(chan struct{})
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		message, status := "host-01 leaves", "Success"
		if r.URL.Path == route.Leave && !r.URL.Query().Has("dryRun") {
			defer close(left)
			if message = "host-01 has left the fleet"; code != http.StatusOK {
				status = "Failure"
			}
			w.WriteHeader(code)
		}
		fmt.Fprintf(w, `{"apiVersion":"v1","kind":"Status","status":%q,"message":%q,"details":{"causes":[{"reason":%q}]}}`, status, message, route.CauseLeft)
	})}
	go server.Serve(listener)
	fmt.Println("ready")
	<-left
	for _, step := range []string{".closed", ".ended"} {
		time.Sleep(200 * time.Millisecond) // a slow clean-up
		if err := os.WriteFile(socket+step, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		server.Close()
	}
}

func TestLeaveWaitsForPicketd(t *testing.T) {
	if socket, code := "", 0; os.Getenv("PICKET_TEST_LEAVE") != "" {
		fmt.Sscan(os.Getenv("PICKET_TEST_LEAVE"), &socket, &code)
		leaveAndLinger(t, socket, code)
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		program string
		code    int
		want    string
	}{
		{"picketd", http.StatusOK, ".ended"},
		{"picketd", http.StatusInternalServerError, ".ended"}, // pods remain
		{"ssh", http.StatusOK, ".closed"},                     // it forwards the socket, so only the API can be observed
	} {
		dir := t.TempDir()
		socket, program := filepath.Join(dir, "s"), filepath.Join(dir, c.program)
		if err := os.Symlink(self, program); err != nil {
			t.Fatal(err)
		}
		daemon := exec.CommandContext(t.Context(), program, "-test.run=^TestLeaveWaitsForPicketd$")
		daemon.Env = append(os.Environ(), fmt.Sprint("PICKET_TEST_LEAVE=", socket, " ", c.code))
		stdout, err := daemon.StdoutPipe()
		if err == nil {
			err = daemon.Start()
		}
		if err == nil {
			_, err = bufio.NewReader(stdout).ReadString('\n')
		}
		if err != nil {
			t.Fatal(err)
		}
		reaped := make(chan error)
		go func() { reaped <- daemon.Wait() }()
		out, code := outputOf(t, &apitest.Host{Socket: socket}, "leave")
		if _, err := os.Stat(socket + c.want); err != nil {
			t.Errorf("%+v: picket leave has returned too early: %v", c, err)
		}
		if (code == 0) != (c.code == http.StatusOK) || !strings.HasPrefix(out, "host-01 leaves\n") || !strings.HasSuffix(out, "host-01 has left the fleet\n") {
			t.Errorf("%+v: exit code %d\n%s", c, code, out)
		}
		<-reaped
	}
}

func outputOf(t *testing.T, host *apitest.Host, args ...string) (string, int) {
	t.Helper()
	cmd := process(t, host, args...)
	out, _ := cmd.CombinedOutput() // the exit code is returned
	return string(out), cmd.ProcessState.ExitCode()
}
