package cli

import (
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// openTerminal returns the two ends of a pseudo-terminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	t.Cleanup(func() { _ = keyboard.Close() })
	must(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	must(err)
	terminal, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	t.Cleanup(func() { _ = terminal.Close() })
	return keyboard, terminal
}

// In a terminal, only an explicit yes promotes over a failing canary.
func TestPromoteAsksInATerminal(t *testing.T) {
	const endOfFile = "\x04"
	for typed, want := range map[string]bool{"y\n": true, " YES \n": true, "\n": false, "n\n": false, "yesterday\n": false, endOfFile: false} {
		keyboard, terminal := openTerminal(t)
		if _, err := keyboard.WriteString(typed); err != nil {
			t.Fatal(err)
		}
		streams := genericiooptions.IOStreams{In: terminal, Out: terminal, ErrOut: terminal}
		if !IsInteractive(streams) {
			t.Fatal("the terminal was not detected")
		}
		if got := AskYesNo(streams, "Continue?"); got != want {
			t.Errorf("%q: got %t, want %t", typed, got, want)
		}
	}
}
