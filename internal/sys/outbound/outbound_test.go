package outbound

import (
	"net"
	"os"
	"os/exec"
	"slices"
	"testing"
)

func TestProgramsGetBothListsOfNoProxy(t *testing.T) {
	const socketVariable, want = "PICKET_TEST_SOCKET", "NO_PROXY=own.test,containerd.test"
	socket := os.Getenv(socketVariable)
	if socket == "" { // /proc shows only the variables with which a process was started
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = []string{socketVariable + "=" + t.TempDir() + "/s", "HTTPS_PROXY=http://proxy.test", "NO_PROXY=containerd.test"}
		if output, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	containerd, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer containerd.Close()
	t.Setenv("HTTPS_PROXY", "")
	t.Setenv("NO_PROXY", "own.test")
	if env := (Host{Containerd: socket}).Environ(); !slices.Contains(env, want) {
		t.Errorf("got %v, want %s", env, want)
	}
}

func TestProgramsGetNoInvalidProxy(t *testing.T) {
	t.Setenv("https_proxy", "http://ana:first#second@proxy.test")
	t.Setenv("HTTPS_PROXY", "")

	program := exec.Cmd{Env: append(os.Environ(), Host{}.Environ()...)}
	if env := program.Environ(); !slices.Contains(env, "https_proxy=") {
		t.Errorf("the program gets the invalid proxy")
	}
}
